/**
 * Sets packet marks on kernels without nftables, such as User Mode Linux, so that traffic can be
 * tested there. It translates the rules of `mark-rules.ts` for iptables-legacy. For tests only.
 */
import type { MarkChange, PacketMarks } from '../../src/network/ipvs/packet-marks.ts'
import type { PacketMark } from '../../src/network/ipvs/placement.ts'
import { shInNamespace } from './case.ts'

/** Enables connection tracking from the start, as the nftables base ruleset does. */
const ALWAYS_TRACKED = '-A PREROUTING -m conntrack --ctstate INVALID'

export class IptablesMarks implements PacketMarks {
  readonly #netns: string
  #desired: readonly PacketMark[] = []

  constructor(netns: string) {
    this.#netns = netns
  }

  apply(desired: readonly PacketMark[]): Promise<void> {
    this.#desired = desired
    for (const family of ['iptables-legacy', 'ip6tables-legacy']) {
      const rules = desired.flatMap((mark) => buildRules(mark, family))
      const chains = ['PREROUTING', 'OUTPUT'].flatMap((chain) =>
        rules.map((rule) => `-A ${chain} ${rule}`),
      )
      const text = ['*mangle', ALWAYS_TRACKED, ...chains, 'COMMIT', ''].join('\n')
      shInNamespace(this.#netns, `${family}-restore <<'END'\n${text}END`)
    }
    return Promise.resolve()
  }

  change({ added, removed: removedMarks }: MarkChange): Promise<void> {
    const removed = new Set(removedMarks.map((mark) => JSON.stringify(mark)))
    const kept = this.#desired.filter((mark) => !removed.has(JSON.stringify(mark)))
    return this.apply([...kept, ...added])
  }

  check(): Promise<boolean> {
    return Promise.resolve(false)
  }

  remove(): Promise<void> {
    return this.apply([])
  }

  close(): void {}
}

function buildRules({ mark, packets }: PacketMark, family: string): string[] {
  const set = `-j MARK --set-mark ${mark}`
  const isIpv6 = family.startsWith('ip6')
  if (packets.type === 'address') {
    return packets.address.includes(':') === isIpv6 ? [`-d ${packets.address} ${set}`] : []
  }
  const { protocol, port } = packets
  if ((packets.family === 'ipv6') !== isIpv6) return []
  const newLocal = '-m addrtype --dst-type LOCAL -m conntrack ! --ctstate ESTABLISHED,RELATED'
  const notLoopback = isIpv6 ? '' : '! -d 127.0.0.0/8'
  const destinations = packets.addresses?.map((address) => `-d ${address}`) ?? [notLoopback]
  // A mark that was already set by an address rule takes precedence.
  const match = `-p ${protocol} --dport ${port} ${newLocal} -m mark --mark 0`
  return destinations.map((destination) => `${destination} ${match} ${set}`)
}
