// @ts-nocheck
// Chooses the address that a device gets. It is never a name in .local, which many devices cannot find.

export function splitAddress(address) {
  const at = address.lastIndexOf(":");
  return { host: address.slice(0, at), port: address.slice(at + 1) };
}

export const isLoopback = (host) => /^(127\.|localhost$|\[?::1\]?$)/.test(host);

// Returns { host, port, url, plainUrl, grpc, isEncrypted, node }, or null while the node that serves is not heard.
// nodes: of ListArrivals. shared: of GetAddress. brokerNode: the name of the node that serves the broker.
export function destination(way, { nodes, shared, brokerNode }) {
  const wanted = shared.holder || (way === "broker" ? brokerNode : nodes[0].node);
  const report = nodes.find((each) => each.node === wanted);
  if (!report) return null;
  const { ports } = report;
  // A port that is kept on loopback does not answer at the shared address.
  const reached = (address) =>
    address && shared.address && !isLoopback(splitAddress(address).host)
      ? `${shared.address}:${splitAddress(address).port}`
      : address;
  return {
    ...splitAddress(reached(way === "broker" ? ports.broker : ports.web)),
    url: `${ports.web_encrypted ? "https" : "http"}://${reached(ports.web)}`,
    plainUrl: ports.devices && `http://${reached(ports.devices)}`,
    grpc: reached(ports.grpc),
    isEncrypted: ports.web_encrypted,
    node: report.node,
  };
}
