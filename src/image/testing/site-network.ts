/**
 * A network of peers at several sites, which counts the bytes on each uplink. A node's name gives
 * its site: `north1` is at `north`, and `hub1` has no site. The site `hq` has the managers.
 */
import { delay, type Clock } from '../../base/clock.ts'
import { SwarmError } from '../../base/errors.ts'
import type { ImagePeers, NodePlace } from '../interfaces.ts'
import { PeerNetwork } from './peer-network.ts'

/** Bandwidth of a download that crosses an uplink, in bytes per millisecond. */
const UPLINK_RATE = 50

const siteOf = (name: string): string => name.replace(/^hub|\d+$/g, '')

function placeOf(name: string): NodePlace {
  return { site: siteOf(name), hasManager: siteOf(name) === 'hq', isMetered: false }
}

export class SiteNetwork extends PeerNetwork {
  /** The sites whose uplinks are down. */
  readonly cutOff = new Set<string>()
  readonly #clock: Clock | undefined

  /** Without a clock, the uplinks are as fast as the LANs. */
  constructor(clock?: Clock) {
    super()
    this.#clock = clock
  }

  /** Returns the bytes that a site has received and sent. */
  uplinkBytes(site: string): { readonly down: number; readonly up: number } {
    const sum = (inside: 'from' | 'to', outside: 'from' | 'to'): number =>
      this.downloads
        .filter((download) => siteOf(download[inside]) === site)
        .filter((download) => siteOf(download[outside]) !== site)
        .reduce((total, { bytes }) => total + bytes, 0)
    return { down: sum('to', 'from'), up: sum('from', 'to') }
  }

  override node(name: string): ImagePeers {
    const peers = super.node(name)
    const clock = this.#clock
    const reachable = (): string[] => peers.peers().filter((to) => !this.#isCut(name, to))
    const checked = (to: string): string => {
      if (reachable().includes(to)) return to
      throw new SwarmError('UNAVAILABLE', `peer ${to}: connection lost`)
    }
    return {
      ...peers,
      peers: reachable,
      sites: () => ({ selfId: name, placeOf }),
      request: async (to, ...rest) => await peers.request(checked(to), ...rest),
      async *download(to, method, header, options) {
        for await (const piece of peers.download(checked(to), method, header, options)) {
          if (clock !== undefined && siteOf(to) !== siteOf(name))
            await delay(clock, piece.length / UPLINK_RATE, options.signal)
          checked(to)
          yield piece
        }
      },
    }
  }

  #isCut(name: string, other: string): boolean {
    const sites = [siteOf(name), siteOf(other)]
    return sites[0] !== sites[1] && sites.some((site) => this.cutOff.has(site))
  }
}
