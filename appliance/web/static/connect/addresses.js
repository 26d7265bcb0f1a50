// Chooses the address that a device gets. Only the SDK gets a name in .local, which many devices cannot find.

/** @import { Proto } from "#api" */

/** @param {string} address */
export function splitAddress(address) {
  const at = address.lastIndexOf(":");
  return { host: address.slice(0, at), port: address.slice(at + 1) };
}

/** @param {string} host */
export const isLoopback = (host) => /^(127\.|localhost$|\[?::1\]?$)/.test(host);

/** @param {string} address */
const isIPv4 = (address) => /^[\d.]+:\d+$/.test(address);

/**
 * Return where a program sends, or null while the node that serves it is not heard.
 * @param {string} way
 * @param {{ nodes: Proto.NodeArrivals[], shared: Proto.GetAddressResponse, brokerNode?: string,
 *   sharedHost?: string }} cluster
 */
export function destination(way, { nodes, shared, brokerNode, sharedHost }) {
  const wanted = shared.holder || (way === "broker" ? brokerNode : nodes[0].node);
  const report = nodes.find((candidate) => candidate.node === wanted);
  if (!report?.ports) return null;
  const { ports } = report;
  // A port that is kept on loopback does not answer at the shared address.
  const reached = (/** @type {string} */ address) =>
    address && shared.holder && !isLoopback(splitAddress(address).host)
      ? `${shared.address}:${splitAddress(address).port}`
      : address;
  const grpc = splitAddress(ports.grpc ?? "");
  // These outlast each node, also if no node holds the address now.
  const lasting = isLoopback(grpc.host) ? [] : [shared.address, sharedHost].filter(Boolean);
  const nodeAddresses = nodes.flatMap((nodeReport) => nodeReport.ports?.grpc || []);
  return {
    ...splitAddress(reached({ broker: ports.broker, grpc: ports.grpc }[way] ?? ports.web)),
    url: `${ports.web_encrypted ? "https" : "http"}://${reached(ports.web)}`,
    plainUrl: ports.devices && `http://${reached(ports.devices)}`,
    grpcNodes: [...nodeAddresses, ...lasting.map((host) => `${host}:${grpc.port}`)],
    // A target can list several addresses, but no names.
    grpcTarget:
      nodeAddresses.length > 1 && nodeAddresses.every(isIPv4) ? `ipv4:${nodeAddresses.join(",")}` : reached(ports.grpc),
    isEncrypted: way === "grpc" ? ports.grpc_encrypted : ports.web_encrypted,
    node: report.node,
  };
}
