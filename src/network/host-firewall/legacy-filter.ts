/**
 * Reads the filter tables of `iptables-legacy`, which nftables does not show. Their rules are
 * rewritten in nft's syntax, as far as `rule-match.ts` understands it.
 */
import { readFile } from 'node:fs/promises'
import { ignoreErrno, isSwarmError } from '../../base/errors.ts'
import { COMMAND_OUTPUT_BYTES_MAX, runTool } from '../../host/run-command.ts'
import type { BaseChain } from '../netlink/netfilter/nft-chain-reader.ts'
import { ListedTable } from './listed-table.ts'

const PROGRAMS = [
  { program: 'iptables-legacy', family: 'ipv4', tables: 'ip_tables_names' },
  { program: 'ip6tables-legacy', family: 'ipv6', tables: 'ip6_tables_names' },
] as const

type LegacyProgram = (typeof PROGRAMS)[number]
type Family = LegacyProgram['family']

interface LegacyFilter {
  readonly program: string
  readonly rules: ListedTable
  readonly chains: readonly BaseChain[]
}

/** An optional negation, an option, and its value if it has one. */
const OPTION = /(! )?(--?[a-z][\w-]*)(?: ("(?:\\.|[^"\\])*"|[^-! ]\S*))?/g
const VERDICTS = new Map([
  ['ACCEPT', 'accept'],
  ['DROP', 'drop'],
  ['REJECT', 'reject'],
  ['RETURN', 'return'],
  ['NFQUEUE', 'queue'],
])

/** Returns the programs whose filter table exists. Running any other would create its table. */
export async function legacyPrograms(proc = '/proc'): Promise<LegacyProgram[]> {
  const found = []
  for (const entry of PROGRAMS) {
    const path = `${proc}/net/${entry.tables}`
    const tables = await readFile(path, 'utf8').catch(ignoreErrno('ENOENT', 'EACCES'))
    if (tables?.split('\n').includes('filter')) found.push(entry)
  }
  return found
}

/** Omits a table whose program is missing or whose listing is cut off. @throws RUNTIME_FAILED */
export async function readLegacyFilters(proc?: string): Promise<LegacyFilter[]> {
  const filters = []
  for (const { program, family } of await legacyPrograms(proc)) {
    try {
      const listing = await runTool([program, '-w', '-S'])
      if (Buffer.byteLength(listing) >= COMMAND_OUTPUT_BYTES_MAX) continue
      filters.push({ program, ...parseFilter(listing, family) })
    } catch (error) {
      if (!isSwarmError(error, 'UNAVAILABLE')) throw error
    }
  }
  return filters
}

/** @param listing the output of `iptables -S` */
export function parseFilter(listing: string, family: Family): Omit<LegacyFilter, 'program'> {
  const names = [...listing.matchAll(/^-[PN] (\S+)/gm)].map(([, name = '']) => name)
  const bodies = new Map(names.map((name): [string, string[]] => [name, []]))
  for (const [, chain = '', rule = ''] of listing.matchAll(/^-A (\S+) (.*)$/gm)) {
    bodies.get(chain)?.push(translateRule(rule, family, bodies))
  }
  const text = [...bodies].map(([name, rules]) => `\tchain ${name} {\n${rules.join('\n')}\n\t}\n`)
  const chains = (['input', 'forward'] as const).map((hook): BaseChain => {
    const name = hook.toUpperCase()
    const policy = listing.includes(`-P ${name} DROP`) ? 'drop' : 'accept'
    return { table: { family, name: 'filter' }, name, hook, policy }
  })
  return { rules: new ListedTable(text.join('')), chains }
}

/** Returns an empty line if the target, like LOG, does not decide the packet's fate. */
function translateRule(rule: string, family: Family, chains: ReadonlyMap<string, unknown>): string {
  const conditions = []
  for (const [, not, option = '', value = ''] of rule.matchAll(OPTION)) {
    if (option === '-j' || option === '-g') {
      const jump = `${option === '-j' ? 'jump' : 'goto'} ${value}`
      const verdict = chains.has(value) ? jump : VERDICTS.get(value)
      return verdict === undefined ? '' : [...conditions, verdict].join(' ')
    }
    // The options that follow a module's name are its conditions.
    if (option === '-m' || option === '--comment') continue
    const [subject, values] = translateOption(option, value, family) ?? []
    conditions.push(subject === undefined ? 'unknown' : `${subject} ${not ? '!= ' : ''}{${values}}`)
  }
  return ''
}

function translateOption(
  option: string,
  value: string,
  family: Family,
): readonly [subject: string, values: string] | undefined {
  switch (option) {
    case '-i':
    case '-o':
      return [`${option.slice(1)}ifname`, value.replace(/\+$/, '*')]
    case '-s':
    case '-d': {
      const [header, hostPrefix] = family === 'ipv4' ? ['ip', /\/32$/] : ['ip6', /\/128$/]
      return [`${header} ${option.slice(1)}addr`, value.replace(hostPrefix, '')]
    }
    case '-p':
      return ['meta l4proto', value]
    case '--dport':
    case '--dports':
      return ['th dport', value.replaceAll(':', '-')]
    case '--ctstate':
    case '--state':
      return value.includes('NAT') ? undefined : ['ct state', value.toLowerCase()]
    case '--dst-type':
      return ['fib daddr type', value.toLowerCase()]
    default:
      return undefined
  }
}
