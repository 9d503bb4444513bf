import type { ApiComponents } from '../../api/components.ts'
import { PROBLEM_KINDS } from '../../api/problems/problem-kinds.ts'
import { isSiteProblem } from '../../api/problems/problem.ts'
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { json } from '../../http/reply.ts'
import { timeParameter } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { ENTRY_KINDS } from './api-types.ts'
import { collect, type TimelineComponents } from './collect.ts'
import type { MergedEntry } from './merge.ts'
import { nodeNamesBySite, withoutOutageEchoes } from './site-entries.ts'

type Components = ApiComponents & TimelineComponents

/** The shortest prefix of an ID that a filter matches, so that a name does not match by chance. */
const ID_PREFIX_LENGTH_MIN = 6

export function routes(components: Components): readonly Route[] {
  return [
    skeinRoute('GET /skein/timeline', 'read', async (request) => {
      const sinceMs = timeParameter(request, 'since') ?? 0
      const untilMs = timeParameter(request, 'until')
      if (sinceMs > (untilMs ?? Infinity)) throw invalidArgument('since must not be after until')
      const list = (name: string): string[] =>
        request.query.getAll(name).flatMap((text) => text.match(/[^\s,]+/g) ?? [])
      const filters = [kindFilter(components, list('kind'))]
      const { entries, ...rest } = await collect(components, { sinceMs, untilMs }, request.signal)
      filters.push(
        subjectFilter(components, { type: 'node', references: list('node'), entries }),
        subjectFilter(components, { type: 'service', references: list('service'), entries }),
      )
      const nodes = components.context()?.store.list('nodes') ?? []
      const shown = list('kind').includes('no-leader')
        ? entries
        : withoutOutageEchoes(entries, nodes)
      const selected = shown.filter((entry) => filters.every((matches) => matches(entry)))
      return json({ Entries: selected.map((entry) => entry.json), ...rest })
    }),
  ]
}

type Filter = (entry: MergedEntry) => boolean

/** @throws INVALID_ARGUMENT */
function kindFilter({ features }: Components, values: readonly string[]): Filter {
  const kinds = values.map((text) => text.toLowerCase())
  const ofFeatures = features.flatMap(({ problems }) => problems?.kinds ?? [])
  const known = new Set([...ENTRY_KINDS, ...PROBLEM_KINDS, ...ofFeatures])
  const unknown = kinds.find((kind) => !known.has(kind))
  if (unknown !== undefined) {
    throw invalidArgument(
      `unknown kind "${unknown}": use a kind of problem, such as node-down, or one of ${ENTRY_KINDS.join(', ')}`,
    )
  }
  return ({ json: { Kind, Problem = '' } }) =>
    kinds.length === 0 || kinds.includes(Kind) || kinds.includes(Problem)
}

interface SubjectQuery {
  readonly type: 'node' | 'service'
  readonly references: readonly string[]
  readonly entries: readonly MergedEntry[]
}

/** An object that has been removed is still found in its entries. @throws NOT_FOUND */
function subjectFilter(
  components: Components,
  { type, references, entries }: SubjectQuery,
): Filter {
  const store = components.context()?.store
  const nodes = (store?.list('nodes') ?? []).flatMap(({ id, description }) => [
    id,
    description.hostname,
  ])
  const services = (store?.list('services') ?? []).flatMap(({ id, spec }) => [id, spec.Name])
  const ownNode = components.describe().hostname
  const [existing, others] = type === 'node' ? [[...nodes, ownNode], services] : [services, nodes]
  const otherIds = new Set(others)
  const bySite = nodeNamesBySite(type === 'node' ? (store?.list('nodes') ?? []) : [])
  const namesOf = ({ json: entry, witnesses }: MergedEntry): readonly string[] => {
    const { SubjectID, Subject, Problem: Kind = '' } = entry
    if (isSiteProblem({ Kind })) return bySite.get(SubjectID) ?? []
    return [
      ...(otherIds.has(SubjectID) ? [] : [SubjectID, Subject]),
      ...(type === 'node' ? witnesses : []),
    ]
  }
  for (const reference of references) {
    if (refersTo(reference, existing)) continue
    if (entries.some((entry) => refersTo(reference, namesOf(entry)))) continue
    throw new SwarmError(
      'NOT_FOUND',
      `${type} ${reference} not found in the swarm or in this period`,
    )
  }
  return (entry) =>
    references.length === 0 || references.some((reference) => refersTo(reference, namesOf(entry)))
}

function refersTo(reference: string, names: readonly string[]): boolean {
  const isPrefix = (name: string): boolean =>
    /^[\da-z]{25}$/.test(name) && name.startsWith(reference)
  return (
    names.includes(reference) || (reference.length >= ID_PREFIX_LENGTH_MIN && names.some(isPrefix))
  )
}
