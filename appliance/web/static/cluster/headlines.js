// One sentence for each code of appliance/problems.py. The node's own text stands below it, with the details.

import * as format from "../format.js";

/**
 * NODES stands for the nodes that the problem concerns, and SUBJECT for its alarm or target.
 * @type {Record<string, string | undefined>}
 */
const HEADLINES = {
  // Members
  no_majority: "There is no majority for NODES, so writes wait or are refused.",
  moved_cards: "SD cards in new boards wait for your confirmation.",
  writes_waiting: "Writes through NODES wait.",
  slow_leader: "The leader NODES is slow.",
  slow_disk: "The disk is slow on NODES.",
  frequent_elections: "The leader changes often.",
  // These three stand alone only while the member is not unreachable.
  not_connected: "NODES is reachable, but not from every node.",
  not_answering: "A node gets no answer from NODES.",
  copy_off: "The replica NODES is reachable, but not from every node.",
  peer_refused: "A node refuses NODES.",
  catching_up: "NODES is catching up.",
  copy_behind: "The replica NODES is behind.",
  snapshot_failed: "A snapshot could not be written on NODES.",
  snapshot_room_low: "Space for a snapshot is short on NODES.",
  board_changed: "The SD card of NODES is in another board.",
  no_copy: "Your readings are on one disk only.",
  two_voters: "Two voters are worse than one.",
  founding: "The cluster has not been bootstrapped yet.",
  joining: "The cluster has not admitted NODES yet.",
  removed: "The cluster no longer includes NODES.",
  starting: "Files are being checked on NODES.",
  // Data in doubt
  quarantined: "The data on NODES is in doubt, and in quarantine.",
  diverged: "The data on NODES has diverged from the cluster's.",
  states_differ: "The nodes hold different data.",
  job_failed: "Background work has failed on NODES.",
  two_clusters: "A second cluster runs with the members or the certificates of this one.",
  readings_left_behind: "The old member SUBJECT may hold readings that this cluster lacks.",
  discarded_data: "Old data takes up space on NODES.",
  // Ports, the name and the address
  secret_not_used: "The cluster's secret is not used on NODES.",
  members_differ: "The members differ from the configuration of NODES.",
  configuration_unread: "A part of the configuration is not read on NODES.",
  token_expired: "A token has expired.",
  web_certificate: "The web certificate is not in order on NODES.",
  insecure: "Ports are open without encryption on NODES.",
  connection_limit: "The port for gRPC takes no more connections on NODES.",
  devices_port_closed: "The port for boards is closed on NODES.",
  name_clash: "This cluster shares its name with another cluster.",
  address_yielded: "This cluster leaves the shared address and the name to another holder.",
  shared_address: "The shared address cannot be held as it should.",
  address_conflict: "Another machine may hold the shared address.",
  // Space and disks
  no_space: "Writes through NODES are refused for lack of space.",
  disk_low: "The disk is nearly full on NODES.",
  quota_reached: "The store is at its quota, where new readings replace the oldest.",
  size_lowered: "A configured size is lowered on NODES.",
  quota_filling: "The store is running out of space.",
  node_quota_filling: "The store is filling the quota on NODES.",
  disk_filling: "The store is filling the disk on NODES.",
  data_in_memory: "The data on NODES is in memory, and is lost at a restart.",
  disk_damaged: "The disk has corrupted data on NODES.",
  over_write_budget: "The write budget is exceeded on NODES.",
  backup: "The backups on NODES need attention.",
  // Forwarding
  auto_forward_stalled: "Auto-forward delivers nothing.",
  auto_forward_refused: "The receiver of auto-forward refuses readings.",
  auto_forward_lost: "The receiver of auto-forward lacks readings, or may lack some.",
  auto_forward_twin: "Auto-forward skips a new device of a sensor.",
  forward_stalled: "A forward command delivers nothing.",
  forward_refused: "The receiver of a forward command refuses readings.",
  forward_lost: "The receiver of a forward command lacks readings, or may lack some.",
  forward_twin: "A forward command skips a new device of a sensor.",
  // Clocks and retention
  clock_not_set: "The clock is not set on NODES.",
  clock_off: "The clock may be wrong on NODES.",
  retention_held: "Old readings are kept longer than their policies say.",
  roll_up_refused: "A roll-up cannot be written.",
  // Series and devices
  series_limit: "The number of series is at or near its limit.",
  tag_changes: "A tag of a series keeps changing.",
  origin_left_out: "InfluxQL does not find a series by all its tags.",
  origins_full: "The space for tags is running out.",
  device_renamed: "A device has a new name.",
  identifier_changes: "An MQTT topic keeps getting new series.",
  unit_changed: "A device has a new unit.",
  device_change_unfinished: "A change of a device is unfinished.",
  replaced_device_sends: "A device that was replaced still sends.",
  // Alarms
  alarm_ignores_readings: "The alarm SUBJECT ignores readings.",
  alarm_sensor_silent: "The alarm SUBJECT cannot fire, because its sensor sends no values.",
  alarm_matches_nothing: "The alarm SUBJECT matches no series.",
  alarm_series_limit: "The alarm SUBJECT does not watch all its series.",
  alarm_outdated: "The alarm SUBJECT uses an old name or unit.",
  target_not_reached: "Notifications do not reach SUBJECT.",
  target_on_loopback: "The target SUBJECT gets no notifications.",
  heartbeat_failed: "A heartbeat was not delivered.",
  // The spool and wired sensors
  spool_waiting: "Messages wait on NODES, and are stored nowhere else.",
  spool_failed: "The holding file cannot be used on NODES.",
  spool_full: "The holding file is full on NODES, so new readings are lost.",
  spool_damaged: "The holding file is corrupt on NODES.",
  wired_readings_lost: "Wired readings were lost on NODES.",
  wired_not_carried: "Wired readings from before the join are left on NODES.",
  wired_sensor_limit: "Not all wired sensors are read on NODES.",
  // MQTT
  broker_port_closed: "An MQTT port is closed on NODES.",
  broker_not_storing: "MQTT messages wait to be stored.",
  broker_alone: "MQTT messages are acknowledged without a majority.",
  broker_readings_lost: "MQTT readings were lost.",
  broker_limit: "The broker has reached a limit.",
  broker_shared_client_id: "Several MQTT devices share a client id.",
  broker_retained_nearly_full: "Retained messages are near their limit.",
  source_not_reached: "Your MQTT broker is not read.",
  source_not_on_leader: "Your MQTT broker is not set on the leader, so it is not read.",
  source_settings_differ: "The nodes have different MQTT settings.",
  source_session_yielded: "Another cluster seems to read your MQTT broker.",
  source_is_own_broker: "The cluster is set to read its own broker.",
  messages_set_aside: "Some MQTT messages were not stored.",
  series_dropped: "Some MQTT values were not stored, because no series was left.",
  series_protected: "Messages of limited MQTT users were not stored.",
  sensors_mixed: "Several devices write to one sensor.",
  probes_moved: "A probe writes to the series of another one.",
  sender_time_off: "The time of an MQTT sender is off by hours.",
  topics_silent: "No message has come from some MQTT topics.",
};

/**
 * Return the sentence of a problem, or undefined for a code of another version.
 * @param {string} code @param {string[]} nodes @param {string} subject
 */
export const headlineOf = (code, nodes, subject) =>
  HEADLINES[code]?.replace(/NODES|SUBJECT/g, (word) => (word === "NODES" ? format.list(nodes) : subject));
