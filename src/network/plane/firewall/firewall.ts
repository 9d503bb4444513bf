/**
 * The data plane's nftables table for one address family. Some of its sets are as large as the
 * networks that this node's tasks are on, so when the caller lists the members that changed, only
 * those members are examined.
 */
import type { KernelNames } from '../../../host/kernel-names.ts'
import type { NftTarget } from '../../nft/kernel-rules.ts'
import { MirroredTable } from '../../nft/mirrored-table.ts'
import type { ChangedAddresses } from '../plane-derivation.ts'
import {
  encryptedElements,
  memberElements,
  smallSetElements,
  accessKey,
  largeSetUpdates,
} from '../plane-elements.ts'
import type { IpFamily, SetName } from '../plane-elements.ts'
import { buildBaseRuleset } from '../base-ruleset.ts'
import type { DesiredDataPlane } from '../desired-plane.ts'

export class Firewall {
  readonly #family: IpFamily
  readonly #table: MirroredTable<SetName>
  /** The last applied state and, in `reach`, its `accessKey`; undefined if unknown. */
  #last: { readonly desired: DesiredDataPlane; readonly reach: string } | undefined

  constructor(
    target: NftTarget,
    options: { readonly names: KernelNames; readonly family: IpFamily },
  ) {
    this.#family = options.family
    this.#table = new MirroredTable(target, buildBaseRuleset(options.names, options.family))
  }

  /** How many times the rules were missing or outdated, and had to be loaded. */
  get loadCount(): number {
    return this.#table.loadCount
  }

  /** Makes the next `apply` compare against the kernel. */
  forget(): void {
    this.#last = undefined
    this.#table.forget()
  }

  /**
   * Applies the desired state and returns the number of requests needed. If given, `changed` must
   * list every member that changed since the last call. @throws NetlinkError, RUNTIME_FAILED
   */
  async apply(desired: DesiredDataPlane, changed?: ChangedAddresses): Promise<number> {
    const family = this.#family
    const last = this.#last
    this.#last = undefined
    const access = accessKey(desired, family)
    const small =
      last && isSameExceptMembers(last.desired, desired) ? {} : smallSetElements(desired, family)
    const large = {
      members: memberElements(desired, family),
      encrypted: encryptedElements(desired, family),
    }
    const changes = await this.#table.change(
      changed !== undefined && last?.reach === access
        ? { fullSets: small, updates: largeSetUpdates(desired, family, changed) }
        : { fullSets: { ...small, ...large } },
    )
    this.#last = { desired, reach: access }
    return changes
  }

  /** Removes the table and returns whether it existed. @throws NetlinkError */
  remove(): Promise<boolean> {
    this.forget()
    return this.#table.remove()
  }
}

/** Whether two desired states are the same apart from their network members. */
function isSameExceptMembers(a: DesiredDataPlane, b: DesiredDataPlane): boolean {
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
