/** `/skein/audit`, a Skein extension: lists or streams who changed what, oldest first. */
import { SwarmError } from '../../base/errors.ts'
import type { AuditEvent, AuditedChange } from '../../store/audit/audit-event.ts'
import type { ViolationReport } from '../../store/audit/violation-report.ts'
import { shortName } from '../images/image-json.ts'
import { Filters } from '../../http/filters.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../components.ts'
import { json, type Reply } from '../../http/reply.ts'
import { flag, timeParameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route, type ReplyTo } from '../../http/router.ts'
import { scalingJson } from '../services/scaling-json.ts'
import { followRecords, recordsAfter, requireIndex, type LostEvents } from './audit-stream.ts'
import type { AuditEventJson, ViolationJson } from './audit-text.ts'

const AUDIT_FILTERS = ['user', 'node', 'command', 'type', 'name', 'rule'] as const

/** The values of the `type` filter that select violations of the policy. */
const VIOLATION_TYPES = { refused: 'refusal', warned: 'warning' } as const

/** User-facing names of tables and fields. */
const DISPLAY_NAMES: Readonly<Record<string, string>> = {
  cluster: 'swarm',
  identityAuthority: 'identity',
  releaseRollouts: 'upgrade',
  trustDomain: 'TrustDomain',
  lifetimeMs: 'Lifetime',
  roots: 'Roots',
  labelledTokens: 'token',
  imageOwners: 'ImageOwners',
  uses: 'Uses',
  imageNames: 'image',
  imageCopies: 'prefetch',
  sealedSecrets: 'KeysAndTokens',
  rootPublicKey: 'RootKey',
  keptUntil: 'KeptUntil',
  deployKeys: 'key',
}

export function auditRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/audit', 'read', (request) => list(components, request)),
    skeinRoute('GET /skein/audit/stream', 'read', (request) => stream(components, request)),
  ]
}

function list(components: ApiComponents, request: ApiRequest): ReplyTo<'GET /skein/audit'> {
  const found = requireManager(components).store.audit().filter(parseSelection(request))
  return json(tailOf(found, request).map(eventJson))
}

/** Writes one event per line. Lost events are reported whatever the filters are. */
async function stream(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store } = requireManager(components)
  const isSelected = parseSelection(request)
  const after = parseAfter(request)
  if (after !== undefined) await requireIndex(components, after, request.signal)
  const log = store.audit()
  const stored =
    after === undefined ? tailOf(log.filter(isSelected), request) : recordsAfter(log, after)
  const position = { store, after: Math.max(after ?? 0, log.at(-1)?.index ?? 0) }
  const live = flag(request, 'follow') ? followRecords(components, position, request.signal) : []
  /** @yields the stored records, and then the new ones */
  async function* lines(): AsyncGenerator<string> {
    for (const records of [stored, live]) {
      for await (const record of records) {
        if ('through' in record) yield `${JSON.stringify(lostJson(record))}\n`
        else if (isSelected(record)) yield `${JSON.stringify(eventJson(record))}\n`
      }
    }
  }
  return { type: 'stream', status: 200, contentType: 'application/x-ndjson', chunks: lines() }
}

function parseAfter({ query }: ApiRequest): number | undefined {
  const text = query.get('after')
  if (text === null) return undefined
  if (query.has('tail')) {
    throw new SwarmError('INVALID_ARGUMENT', 'after and tail cannot be used together')
  }
  if (/^\d{1,15}$/.test(text)) return Number(text)
  throw new SwarmError('INVALID_ARGUMENT', `after: "${text}" is not the index of an event`)
}

function parseSelection(request: ApiRequest): (event: AuditEvent) => boolean {
  const filters = Filters.parse(request.query, AUDIT_FILTERS)
  const since = timeParameter(request, 'since') ?? 0
  const until = timeParameter(request, 'until') ?? Number.POSITIVE_INFINITY
  return (event) => {
    // A node's wrong clock must not hide its events.
    const ms = Math.max(0, Date.parse(event.at) || 0)
    return ms >= since && ms <= until && matches(event, filters)
  }
}

function tailOf(events: readonly AuditEvent[], { query }: ApiRequest): readonly AuditEvent[] {
  const tail = query.get('tail') ?? ''
  // As for logs, `all` and negative numbers select everything.
  if (/^(?:all|-\d+)?$/.test(tail)) return events
  if (/^\d+$/.test(tail)) return events.slice(Math.max(0, events.length - Number(tail)))
  throw new SwarmError('INVALID_ARGUMENT', `tail: "${tail}" is not a number of events or "all"`)
}

/** The record has the index of the last lost event, so a reader can resume after it. */
function lostJson({ after, through, next }: LostEvents): AuditEventJson {
  const blank = { User: '', NodeID: '', Node: '', Command: '', Changes: [], More: 0 }
  return { Index: through, Time: next.at, ...blank, Lost: { After: after } }
}

/**
 * Reports whether an event passes the filters. The user `ann as root` matches both `ann` and
 * `root`.
 */
function matches(event: AuditEvent, filters: Filters): boolean {
  const { changes, violation } = event
  const types = violation === undefined ? changes.map(typeOf) : [VIOLATION_TYPES[violation.outcome]]
  return (
    filters.some('user', (user) => event.user.split(' as ').includes(user)) &&
    filters.prefix('node', event.nodeId, event.nodeName) &&
    filters.prefix('command', event.command) &&
    filters.some('type', (type) => types.includes(type)) &&
    filters.some('rule', (name) => violation?.rules.some(({ rule }) => rule === name) === true) &&
    filters.some(
      'name',
      (name) =>
        violation?.name === name ||
        changes.some((change) => nameOf(change) === name || change.id.startsWith(name)),
    )
  )
}

function eventJson({
  index,
  at,
  user,
  nodeId,
  nodeName,
  command,
  changes,
  more,
  scaling,
  violation,
}: AuditEvent): AuditEventJson {
  return {
    Index: index,
    Time: at,
    User: user,
    NodeID: nodeId,
    Node: nodeName,
    Command: command,
    Changes: changes.map((change) => ({
      Type: typeOf(change),
      ID: change.id,
      Name: nameOf(change),
      Action: change.action,
      Members: change.members.map((field) => DISPLAY_NAMES[field] ?? field),
    })),
    More: more,
    Scaling: scaling && scalingJson(scaling),
    Violation: violation && violationJson(violation),
  }
}

function violationJson(report: ViolationReport): ViolationJson {
  const { outcome, kind, name, rules, count, dropped } = report
  const Rules = rules.map(({ rule, field, reason }) => ({
    Rule: rule,
    Field: field,
    Reason: reason,
  }))
  return { Outcome: outcome, Type: kind, Name: name, Rules, Count: count, Dropped: dropped }
}

/** Returns the object's name, shortening images to their familiar form: `web:1`. */
function nameOf({ table, name }: AuditedChange): string {
  if (table === 'imageCopies') return name.replace(/@.*/s, '')
  return table === 'imageNames' ? shortName(name) : name
}

/** Returns the object type for a table, such as `service` for `services`. */
function typeOf({ table }: AuditedChange): string {
  return DISPLAY_NAMES[table] ?? table.replace(/ies$/, 'y').replace(/s$/, '')
}
