/**
 * Commands that set up routing like a Tailscale exit node: all traffic goes to the device `vpn`.
 */
export const EXIT_NODE = [
  'ip link add vpn up type veth peer name vpn-end',
  'ip link set vpn-end up',
  'ip route add default dev vpn table 52',
  'ip rule add priority 5270 table 52',
].join('; ')
