/** The policy's nftables table for one address family. Calls must not overlap. */
import { isDeepStrictEqual } from 'node:util'
import type { KernelNames } from '../../host/kernel-names.ts'
import { toIpv6Address } from '../../store/ipv6.ts'
import type { NftTarget } from '../nft/kernel-rules.ts'
import { MirroredTable } from '../nft/mirrored-table.ts'
import type { IpFamily } from '../plane/plane-elements.ts'
import { layoutElements, toElement, type Layout } from './address-elements.ts'
import type { DerivedPolicy, EntryChange } from './policy-derivation.ts'
import { buildPolicyRuleset, type KernelRule, type PolicySet } from './ruleset.ts'

interface Applied {
  readonly table: MirroredTable<PolicySet>
  readonly rules: readonly KernelRule[]
  readonly layout: Layout
}

export class PolicyTable {
  readonly #target: NftTarget
  readonly #names: KernelNames
  readonly #family: IpFamily
  /** Undefined if the table has missed a change, and must be built from all entries. */
  #applied: Applied | undefined

  constructor(target: NftTarget, names: KernelNames, family: IpFamily) {
    this.#target = target
    this.#names = names
    this.#family = family
  }

  /** Makes the next `apply` compare against the kernel. */
  forget(): void {
    this.#applied?.table.forget()
  }

  /** Call this if a derivation is not passed to `apply`. */
  reset(): void {
    this.#applied = undefined
  }

  /**
   * Writes the differences in one transaction, and returns whether another program must have caused
   * them. @throws NetlinkError, SwarmError
   */
  async apply({ rules, entries, changes }: DerivedPolicy, layout: Layout): Promise<boolean> {
    const prefix = this.#family === 'ipv6' ? layout.ipv6Prefix : undefined
    const inFamily = (address: string): string =>
      prefix === undefined ? address : toIpv6Address(prefix, address)
    const last = this.#applied?.rules === rules ? this.#applied : undefined
    this.#applied = undefined
    const table =
      last?.table ??
      new MirroredTable(this.#target, buildPolicyRuleset(this.#names, this.#family, rules))
    const updates = (last === undefined ? allEntries(entries) : changes).map((change) => ({
      set: change.entry.set,
      element: toElement(change.entry, inFamily(change.address)),
      isDesired: change.isDesired,
    }))
    const fullSets = isDeepStrictEqual(last?.layout, layout) ? {} : layoutElements(layout, inFamily)
    const requests = await table.change({ fullSets, updates })
    this.#applied = { table, rules, layout }
    return requests > 0 && updates.length + Object.keys(fullSets).length === 0
  }
}

function allEntries(entries: DerivedPolicy['entries']): EntryChange[] {
  return [...entries].flatMap(([address, list]) =>
    list.map((entry) => ({ address, entry, isDesired: true })),
  )
}
