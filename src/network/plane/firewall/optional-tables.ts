/** Finds and removes an optional feature's tables, without loading the code that fills them. */
import { KernelRules, type NftTarget } from '../../nft/kernel-rules.ts'

export class OptionalTables {
  readonly target: NftTarget
  readonly #tables: readonly KernelRules[]

  constructor(target: NftTarget, name: string) {
    this.target = target
    this.#tables = (['ipv4', 'ipv6'] as const).map(
      (family) =>
        new KernelRules(target, { table: { family, name }, versionSet: '', ruleCount: 0 }),
    )
  }

  /** @throws NetlinkError */
  async exist(): Promise<boolean> {
    for (const table of this.#tables) if (await table.tableExists()) return true
    return false
  }

  /** @throws NetlinkError */
  async remove(): Promise<void> {
    // Looking first is much cheaper than a transaction that fails.
    for (const table of this.#tables) if (await table.tableExists()) await table.remove()
  }
}
