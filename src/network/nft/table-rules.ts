/**
 * Generates the text of an nftables table whose rules are static and whose set elements change. An
 * empty set, named after a digest of the text, identifies the version of the rules. This module is
 * pure.
 *
 * Rules are written with plain names, and {@link tableScript} gives all of them the prefix that
 * keeps them apart from nft's keywords.
 */
import { createHash } from 'node:crypto'
import { nftName } from '../../host/kernel-names.ts'
import type { NftTable } from '../netlink/netfilter/nftables.ts'
import type { SetType } from './set-element.ts'

/** Length of the digest that identifies a version of the rules. */
const DIGEST_LENGTH = 12

/** The nft keyword for each family. */
const FAMILY_KEYWORDS = {
  ipv4: 'ip',
  ipv6: 'ip6',
  inet: 'inet',
  bridge: 'bridge',
} as const satisfies Readonly<Partial<Record<NftTable['family'], string>>>

/**
 * Matches a name where it is declared or used, after the text that introduces it. Quoted strings
 * match too, so that they can be skipped. A raw payload such as `@th,96,16` is not a name.
 */
const NAME =
  /"[^"]*"|(@(?!\w+,)|\b(?:goto|jump|counter name) |\b(?:chain|set|map|counter) (?=\w+ \{))(\w+)/g

/** A table in one of the families that we generate rules for. */
export interface ManagedTable extends NftTable {
  readonly family: keyof typeof FAMILY_KEYWORDS
}

/** Identifies a version of a table's rules. */
export interface TableRules {
  readonly table: ManagedTable
  /** Name of the empty set that marks this version of the rules. */
  readonly versionSet: string
  /** Number of rules. A different count in the kernel means that the table was modified. */
  readonly ruleCount: number
}

/** A table's rules, with the types of the sets that they use. */
export interface TypedRules<Name extends string> extends TableRules {
  readonly sets: Readonly<Record<Name, SetType>>
  /**
   * Returns the script that replaces the table. `elements` supplies the text of each set's
   * elements.
   */
  readonly script: (elements: (set: Name) => string) => string
}

/**
 * Limits TCP segments to the current MTU of their route. A container keeps the MTU that it started
 * with, which is too large if the uplink came up later or has changed.
 */
export const CLAMP_MSS = 'tcp flags syn tcp option maxseg size set rt mtu'

/** Builds a table's rules from its sets and the text of its chains, which has one rule per line. */
export function buildTypedRules<Name extends string>(
  table: ManagedTable,
  definition: {
    readonly sets: Readonly<Record<Name, SetType>>
    readonly chains: string
    /** The nft type of `address` fields. Only needed if a set has such a field. */
    readonly addressType?: string
  },
): TypedRules<Name> {
  const { sets, chains, addressType = '' } = definition
  const names = Object.keys(sets) as Name[]
  const formatSet = (name: Name, elements = ''): string =>
    formatSetDeclaration({ name, type: sets[name], addressType }, elements)
  const text = [...names.map((name) => formatSet(name)), chains].join('\n')
  const versionSet = `version_${rulesDigest(text)}`
  const rules = { table, versionSet, ruleCount: countRules(chains) }
  const script = (elements: (set: Name) => string): string => {
    const lines = names.map((name) => formatSet(name, elements(name)))
    return tableScript(rules, `${lines.join('\n')}\n${chains}\n`)
  }
  return { ...rules, sets, script }
}

/** Returns a script that atomically replaces the table with one that contains `body`. */
export function tableScript({ table, versionSet }: TableRules, body: string): string {
  const contents = `  set ${versionSet} { type mark; }\n${body}`.replaceAll(
    NAME,
    (match, lead: string | undefined, name: string) =>
      lead === undefined ? match : `${lead}${nftName(name)}`,
  )
  return `${removalScript(table)}table ${formatTable(table)} {\n${contents}}\n`
}

/** Formats a table as nft commands name it, as in `ip6 skein_forward`. */
export function formatTable({ family, name }: ManagedTable): string {
  return `${FAMILY_KEYWORDS[family]} ${name}`
}

/** Returns a script that removes a table, whether or not it exists. */
export function removalScript(table: ManagedTable): string {
  const name = formatTable(table)
  return `add table ${name}\ndelete table ${name}\n`
}

/** Returns the digest that identifies a version of the rules. */
export function rulesDigest(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, DIGEST_LENGTH)
}

/** Counts the rules in nft source, ignoring the declarations of sets, counters and chains. */
export function countRules(text: string): number {
  const statements = text
    .split(/[\n;]/)
    .map((token) => token.replace(/^\s*chain \w+ \{/, '').trim())
  return statements.filter(
    (token) => !/^(?:\}?$|type |policy |set |map |counter \w+ \{)/.test(token),
  ).length
}

function formatSetDeclaration(
  set: { readonly name: string; readonly type: SetType; readonly addressType: string },
  elements: string,
): string {
  const { name, type, addressType } = set
  const field = (token: string): string => (token === 'address' ? addressType : token)
  const key = type.key.map(field).join(' . ')
  const data = type.data === undefined ? '' : ` : ${type.data}`
  const flags = type.isInterval === true ? ' flags interval;' : ''
  const list = elements === '' ? '' : ` elements = { ${elements} };`
  return `  ${type.data === undefined ? 'set' : 'map'} ${name} { type ${key}${data};${flags}${list} }`
}
