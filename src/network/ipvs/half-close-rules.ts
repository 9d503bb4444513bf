/**
 * The nft rules that keep half-closed connections alive in IPVS. This module is pure.
 *
 * When the client sends the first FIN, IPVS moves the connection to CLOSE_WAIT, whose timeout of
 * 60 s is fixed (`tcp_states` and `tcp_timeouts` in `ip_vs_proto_tcp.c`). These rules therefore
 * show IPVS the client's FIN only after the server has sent its own:
 *
 *     packet from the client          what IPVS sees    state in IPVS
 *     FIN, before the server's FIN    no FIN            ESTABLISHED
 *     (the server's FIN)                                FIN_WAIT
 *     the final ACK                   FIN               TIME_WAIT
 *
 * The FIN flag is inverted just before IPVS and restored just after it, so neither peer notices
 * and the checksum stays valid. A reserved bit of the TCP header is inverted with it, to identify
 * the packets to restore. Conntrack labels record which side has sent its FIN.
 */

/** Conntrack labels, near the end of the 128 that exist because other programs count from 0. */
const BALANCED = 'ct label 120'
const CLIENT_DONE = 'ct label 121'
const SERVER_DONE = 'ct label 122'

const HAS_FIN = 'tcp flags & fin == fin'
const IS_INVERTED = '@th,96,16 & 0x0800 == 0x0800'
const INVERT = '@th,96,16 set @th,96,16 ^ 0x0801'
const FROM_CLIENT = `ct direction original ${BALANCED}`

function set(label: string): string {
  return label.replace('label', 'label set')
}

/** The rules to run after a packet has been marked, and before IPVS sees it. */
export const BEFORE_IPVS: readonly string[] = [
  `meta l4proto tcp ct state new meta mark @given ${set(BALANCED)}`,
  `meta l4proto tcp ${FROM_CLIENT} jump delay_fin`,
]

/** The rule to run after IPVS, whether or not it took the packet. */
export const AFTER_IPVS = `meta l4proto tcp ${IS_INVERTED} ${FROM_CLIENT} ${INVERT}`

/** The rule to run in every hook in which IPVS sees replies. */
export const ON_REPLY = `${HAS_FIN} ct direction reply ${BALANCED} ${set(SERVER_DONE)}`

export const HALF_CLOSE_CHAINS = `  chain delay_fin {
    tcp flags & (syn | rst) != 0 return
    ${HAS_FIN} ${SERVER_DONE} return
    ${HAS_FIN} ${set(CLIENT_DONE)} ${INVERT} return
    ${CLIENT_DONE} ${SERVER_DONE} ${INVERT}
  }`
