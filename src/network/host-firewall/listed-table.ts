/** Follows a packet through another program's nftables table. This module is pure. */
import { matchRule, type Packet } from './rule-match.ts'

interface Rule {
  readonly conditions: string
  readonly verdict: string
  /** The chain of a `jump` or `goto`. */
  readonly target: string
}

/** What may happen to a packet in a chain, apart from being dropped. */
interface Outcomes {
  readonly mayAccept: boolean
  readonly mayReturn: boolean
}

const CHAIN = /^\tchain (\S+) \{\n([^]*?)^\t\}/gm
/** Statements that have no effect on the packet. */
const PASSIVE = [
  /\bcomment "[^"]*"/g,
  /\blog(?: prefix "[^"]*"| (?:level|group) \w+)*(?= |$)/g,
  /\bcounter(?: packets \d+ bytes \d+| name \S+)?(?= |$)/g,
]
const VERDICT = /(?:^| )(?:(accept|drop|return)|(reject|queue)(?: .*)?|(jump|goto) (\S+))$/
const VERDICT_MAP = /^(.*) vmap (?:\{(.*)\}|@\S+)$/

export class ListedTable {
  readonly #chains: ReadonlyMap<string, readonly Rule[]>

  /** @param listing the output of `nft list table` */
  constructor(listing: string) {
    this.#chains = new Map(
      [...listing.matchAll(CHAIN)].map(([, name = '', body = '']) => [
        name,
        body.split('\n').flatMap((line) => parseRules(line)),
      ]),
    )
  }

  hasChain(name: string): boolean {
    return this.#chains.has(name)
  }

  /** Whether a base chain certainly drops or rejects the packet. */
  blocks(chain: { readonly name: string; readonly policy: string }, packet: Packet): boolean {
    const { mayAccept, mayReturn } = this.#walk(chain.name, packet, new Map())
    return !mayAccept && !(mayReturn && chain.policy === 'accept')
  }

  /** The kernel refuses loops between chains, so the recursion ends. */
  #walk(chain: string, packet: Packet, known: Map<string, Outcomes>): Outcomes {
    const outcomes = known.get(chain) ?? this.#walkRules(chain, packet, known)
    known.set(chain, outcomes)
    return outcomes
  }

  #walkRules(chain: string, packet: Packet, known: Map<string, Outcomes>): Outcomes {
    const rules = this.#chains.get(chain)
    // A very long listing is cut off.
    if (rules === undefined) return { mayAccept: true, mayReturn: true }
    let mayReturn = false
    for (const { conditions, verdict, target } of rules) {
      const match = matchRule(conditions, packet)
      if (match === 'no') continue
      const inner = target === '' ? outcomesOf(verdict) : this.#walk(target, packet, known)
      if (inner.mayAccept) return { mayAccept: true, mayReturn }
      if (verdict === 'jump' && inner.mayReturn) continue
      mayReturn ||= inner.mayReturn
      if (match === 'yes') return { mayAccept: false, mayReturn }
    }
    return { mayAccept: false, mayReturn: true }
  }
}

function outcomesOf(verdict: string): Outcomes {
  return { mayAccept: verdict === 'accept' || verdict === 'queue', mayReturn: verdict === 'return' }
}

/** Returns nothing for a rule without a verdict, and one rule for each entry of a verdict map. */
function parseRules(line: string): Rule[] {
  const active = PASSIVE.reduce((rest, statement) => rest.replaceAll(statement, ''), line)
  const text = active.replaceAll(/\s+/g, ' ').trim()
  const [, key, entries] = VERDICT_MAP.exec(text) ?? []
  if (key !== undefined) {
    const list = entries?.split(',') ?? ['@unknown : accept']
    return list.flatMap((entry) => parseRules(`${key} ${entry.replace(' : ', ' ')}`))
  }
  const found = VERDICT.exec(text)
  if (found === null) return []
  const [, plain, withOptions, withChain, target = ''] = found
  const verdict = plain ?? withOptions ?? withChain ?? ''
  return [{ conditions: text.slice(0, found.index), verdict, target }]
}
