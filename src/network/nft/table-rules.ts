/**
 * The text of an nftables table whose rules never change; what changes are elements of its sets. An
 * empty set named by a digest of the text tells whether a table has these very rules. Pure.
 */
import { createHash } from 'node:crypto'
import type { NftTable } from '../netlink/netfilter/nftables.ts'
import type { SetType } from './set-element.ts'

/** Digits of the digest that tells one text of rules from another. */
const DIGEST_DIGITS = 12

/** How nft calls a family. */
const FAMILY_WORDS = {
  ipv4: 'ip',
  ipv6: 'ip6',
  inet: 'inet',
  bridge: 'bridge',
} as const satisfies Readonly<Partial<Record<NftTable['family'], string>>>

/** A table in a family that rules are made for. */
export interface RuledTable extends NftTable {
  readonly family: keyof typeof FAMILY_WORDS
}

/** Rules that the kernel has or should have. */
export interface TableRules {
  readonly table: RuledTable
  /** Name of an empty set in the table: there when these very rules are. */
  readonly versionSet: string
  /** How many rules there are: fewer or more, and somebody changed them. */
  readonly ruleCount: number
}

/** Rules with sets of known types. */
export interface SetRules<Name extends string> extends TableRules {
  readonly sets: Readonly<Record<Name, SetType>>
  /** Script that replaces the table; `elements` gives the text of a set's elements. */
  readonly script: (elements: (set: Name) => string) => string
}

/** A table from its sets and the text of its chains, a rule a line. */
export function setRules<Name extends string>(
  table: RuledTable,
  parts: {
    readonly sets: Readonly<Record<Name, SetType>>
    readonly chains: string
    /** What a field `address` is; default: there is none. */
    readonly addressType?: string
  },
): SetRules<Name> {
  const { sets, chains, addressType = '' } = parts
  const names = Object.keys(sets) as Name[]
  const textOf = (name: Name, elements = ''): string =>
    setText({ name, type: sets[name], addressType }, elements)
  const text = [...names.map((name) => textOf(name)), chains].join('\n')
  const versionSet = `version_${digestOf(text)}`
  const rules = { table, versionSet, ruleCount: countRules(chains) }
  const script = (elements: (set: Name) => string): string => {
    const lines = names.map((name) => textOf(name, elements(name)))
    return tableScript(rules, `${lines.join('\n')}\n${chains}\n`)
  }
  return { ...rules, sets, script }
}

/** Replaces a table by one with `body`, in one transaction. */
export function tableScript({ table, versionSet }: TableRules, body: string): string {
  return `${removalScript(table)}table ${FAMILY_WORDS[table.family]} ${table.name} {
  set ${versionSet} { type mark; }
${body}}
`
}

/** Removes a table, whether it is there or not. */
export function removalScript(table: RuledTable): string {
  const name = `${FAMILY_WORDS[table.family]} ${table.name}`
  return `add table ${name}\ndelete table ${name}\n`
}

/** Tells one text of rules from another. */
export function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, DIGEST_DIGITS)
}

/** How many rules stand in the text of sets and chains. */
export function countRules(text: string): number {
  const statements = text.split(/[\n;]/).map((one) => one.replace(/^\s*chain \w+ \{/, '').trim())
  return statements.filter((one) => !/^(?:\}?$|type |policy |set |map )/.test(one)).length
}

function setText(
  set: { readonly name: string; readonly type: SetType; readonly addressType: string },
  elements: string,
): string {
  const { name, type, addressType } = set
  const field = (one: string): string => (one === 'address' ? addressType : one)
  const key = type.key.map(field).join(' . ')
  const data = type.data === undefined ? '' : ` : ${type.data}`
  const flags = type.isInterval === true ? ' flags interval;' : ''
  const list = elements === '' ? '' : ` elements = { ${elements} };`
  return `  ${type.data === undefined ? 'set' : 'map'} ${name} { type ${key}${data};${flags}${list} }`
}
