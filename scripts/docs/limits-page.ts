/**
 * Builds the reference of limits from the constants that enforce them. To list a constant, end its
 * comment with `@limit SECTION Item. Optional note.`, where SECTION is a key of `SECTIONS`.
 */
import { runInNewContext } from 'node:vm'
import { POOL_PREFIX_LENGTH } from '../../src/cluster/join/address-pool.ts'
import { SUBNET_SIZE_DEFAULT } from '../../src/cluster/limits.ts'
import { contents, joinBlocks, notice, table } from './markdown.ts'
import { commentText, readSources } from './source-comments.ts'

const SECTIONS = new Map([
  ['services', 'Services'],
  ['deployments', 'Deployments'],
  ['volumes', 'Volumes and backups'],
  ['images', 'Images and builds'],
  ['bundles', 'Bundles and channels'],
  ['networks', 'Networks'],
  ['nodes', 'Nodes'],
  ['access', 'API and security'],
  ['logs', 'Logs and events'],
  ['monitoring', 'Monitoring'],
])

const TAG = /@limit (\S+)\s([^]*?)\*\/\n(.*)/g
/** A constant, or else the last property of an object on one line. */
const DECLARATION = /const (\w+) = (.+)|(\w+): ([^,:]+) \},$/

/** The first pattern that matches a constant's name gives its units, the largest first. */
const UNITS: readonly (readonly [name: RegExp, units: Readonly<Record<string, number>>])[] = [
  [/bytes/i, { GiB: 2 ** 30, MiB: 2 ** 20, KiB: 2 ** 10, KB: 1_000, bytes: 1 }],
  [/length|characters/i, { characters: 1 }],
  [/_MS(_|$)/, { minutes: 60_000, seconds: 1_000, ms: 1 }],
  [/_S$/, { minutes: 60, seconds: 1 }],
  [/_NS(_|$)/, { days: 86_400e9, seconds: 1e9 }],
]

const INTRODUCTION = `These are the limits that you are most likely to meet. Unless a note says otherwise, Skein rejects input that exceeds one. For example,
\`skein service scale\` refuses more replicas than the first table allows. A history that reaches its limit drops its oldest entries instead.`

/** A subnet also has its own address, a gateway and a broadcast address. */
const TASKS_PER_NODE = 2 ** (32 - SUBNET_SIZE_DEFAULT) - 3

const SUBNETS = 2 ** (SUBNET_SIZE_DEFAULT - POOL_PREFIX_LENGTH)

const SWARM_SIZE = `Skein does not limit the number of nodes, and the [benchmarks](../../bench/README.md#swarm-size) list the sizes that have been tested. Each node gets a
/${SUBNET_SIZE_DEFAULT} subnet by default, which is enough for ${TASKS_PER_NODE} tasks and attached containers. The default address pool has ${SUBNETS.toLocaleString('en')} such subnets. You can change
both with the options of \`skein swarm init\`.`

export interface Limit {
  readonly section: string
  readonly item: string
  readonly value: string
  readonly note: string
}

export function buildLimitsPage(root: string): string {
  const limits = readSources(root, 'src/**/*.ts')
    .flatMap(findLimits)
    .toSorted((a, b) => a.item.localeCompare(b.item, 'en', { ignorePunctuation: true }))
  return joinBlocks([
    '# Limits',
    notice('the constants that enforce the limits'),
    INTRODUCTION,
    contents([...SECTIONS.values(), 'Swarm size']),
    ...[...SECTIONS].flatMap(([key, title]) => [
      `## ${title}`,
      table(
        ['Item', 'Limit', 'Note'],
        limits
          .filter(({ section }) => section === key)
          .map(({ item, value, note }) => [item, value, note]),
      ),
    ]),
    '## Swarm size',
    SWARM_SIZE,
  ])
}

/** @throws if a tag has an unknown section, or is not followed by a numeric constant */
export function findLimits(source: string): Limit[] {
  return [...source.matchAll(TAG)].map(([, section = '', comment = '', declaration = '']) => {
    const [item = '', ...note] = commentText(comment).split(/(?<=\.) /)
    if (!SECTIONS.has(section)) throw new Error(`limit "${item}": unknown section "${section}"`)
    const [name, expression] = DECLARATION.exec(declaration)?.slice(1).filter(Boolean) ?? []
    if (name === undefined || expression === undefined) {
      throw new Error(`limit "${item}": the tag is not followed by a constant`)
    }
    const value = withUnit(name, evaluate(expression, source))
    return { section, item: item.replace(/\.$/, ''), value, note: note.join(' ') }
  })
}

/** Most limits are not exported, so their arithmetic is evaluated from the text of their file. */
function evaluate(expression: string, source: string): number {
  const arithmetic = expression.replaceAll(/\b[A-Z]\w*/g, (name) => {
    const definition = new RegExp(`const ${name} = (.+)`).exec(source)?.[1]
    if (definition === undefined) throw new Error(`limit "${expression}": ${name} is not defined`)
    return `(${evaluate(definition, source)})`
  })
  const value: unknown = runInNewContext(arithmetic)
  if (typeof value !== 'number') throw new Error(`limit "${expression}" is not a number`)
  return value
}

function withUnit(name: string, value: number): string {
  const [, units = {}] = UNITS.find(([pattern]) => pattern.test(name)) ?? []
  const [unit = '', size = 1] = Object.entries(units).find(([, each]) => value % each === 0) ?? []
  return `${(value / size).toLocaleString('en')} ${unit}`.trim()
}
