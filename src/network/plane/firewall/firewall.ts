/**
 * The plane's nftables table in one family. Some sets are as large as the networks of this
 * node's tasks: while the caller says who came and went, nobody else is looked at.
 */
import type { KernelNames } from '../../../host/kernel-names.ts'
import type { NftPlace } from '../../nft/kernel-rules.ts'
import { MirroredTable } from '../../nft/mirrored-table.ts'
import type { TouchedMembers } from '../plane-derivation.ts'
import {
  encryptedElements,
  memberElements,
  planeElements,
  reachText,
  touchedElements,
} from '../plane-elements.ts'
import type { PlaneFamily, SetName } from '../plane-elements.ts'
import { skeletonOf } from '../base-ruleset.ts'
import type { WantedPlane } from '../desired-plane.ts'

/** One table. */
export class Firewall {
  readonly #family: PlaneFamily
  readonly #table: MirroredTable<SetName>
  /** What was applied last, and what `members` depended on (`reachText`); undefined: unknown. */
  #last: { readonly wanted: WantedPlane; readonly reach: string } | undefined

  constructor(
    place: NftPlace,
    options: { readonly names: KernelNames; readonly family: PlaneFamily },
  ) {
    this.#family = options.family
    this.#table = new MirroredTable(place, skeletonOf(options.names, options.family))
  }

  /** The next `apply` compares with the kernel. */
  forget(): void {
    this.#last = undefined
    this.#table.forget()
  }

  /**
   * Makes it so; the number of requests that were needed. With `touched` no other member may differ
   * from the last time. @throws NetlinkError, RUNTIME_FAILED
   */
  async apply(wanted: WantedPlane, touched?: TouchedMembers): Promise<number> {
    const family = this.#family
    const last = this.#last
    this.#last = undefined
    const reach = reachText(wanted, family)
    const small = last && isSameBut(last.wanted, wanted) ? {} : planeElements(wanted, family)
    const large = {
      members: memberElements(wanted, family),
      encrypted: encryptedElements(wanted, family),
    }
    const changes = await this.#table.change(
      touched !== undefined && last?.reach === reach
        ? { whole: small, single: touchedElements(wanted, family, touched) }
        : { whole: { ...small, ...large } },
    )
    this.#last = { wanted, reach }
    return changes
  }

  /** Removes the table; whether there was one. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.forget()
    return this.#table.remove()
  }
}

/** Whether all but members is the same. */
function isSameBut(a: WantedPlane, b: WantedPlane): boolean {
  return (
    a.tasks === b.tasks &&
    a.peers === b.peers &&
    a.virtualRanges === b.virtualRanges &&
    a.insideRanges === b.insideRanges &&
    a.vxlan.port === b.vxlan.port &&
    a.subnet === b.subnet &&
    a.ipv6Prefix === b.ipv6Prefix
  )
}
