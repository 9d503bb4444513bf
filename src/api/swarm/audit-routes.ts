/** `GET /skein/audit`, a Skein extension: lists who changed what, oldest first. */
import type { AuditEvent, AuditedChange } from '../../store/audit/audit-event.ts'
import type { ViolationReport } from '../../store/audit/violation-report.ts'
import { shortName } from '../images/image-json.ts'
import { Filters } from '../http/filters.ts'
import { requireManager } from '../access/manager.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { timeParameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { scalingJson } from '../services/scaling-json.ts'
import type { ViolationJson } from './audit-text.ts'

const AUDIT_FILTERS = ['user', 'node', 'command', 'type', 'name'] as const

/** User-facing names of tables and fields. */
const DISPLAY_NAMES: Readonly<Record<string, string>> = {
  cluster: 'swarm',
  identityAuthority: 'identity',
  trustDomain: 'TrustDomain',
  lifetimeMs: 'Lifetime',
  roots: 'Roots',
  imageNames: 'image',
  imageCopies: 'prefetch',
  sealedSecrets: 'KeysAndTokens',
  rootPublicKey: 'RootKey',
  keptUntil: 'KeptUntil',
}

export function auditRoutes(components: ApiComponents): readonly Route[] {
  return [route('GET', '/skein/audit', 'read', (request) => list(components, request))]
}

function list(components: ApiComponents, request: ApiRequest): Reply {
  const { store } = requireManager(components)
  const filters = Filters.parse(request.query, AUDIT_FILTERS)
  const since = timeParameter(request, 'since') ?? 0
  const until = timeParameter(request, 'until') ?? Number.POSITIVE_INFINITY
  const tail = request.query.get('tail') ?? ''
  const found = store.audit().filter((event) => {
    const ms = Date.parse(event.at)
    return ms >= since && ms <= until && matches(event, filters)
  })
  const selected = /^\d+$/.test(tail)
    ? found.slice(Math.max(0, found.length - Number(tail)))
    : found
  return json(selected.map(eventJson))
}

/**
 * Reports whether an event passes the filters. The user `ann as root` matches both `ann` and
 * `root`.
 */
function matches(event: AuditEvent, filters: Filters): boolean {
  return (
    filters.some('user', (user) => event.user.split(' as ').includes(user)) &&
    filters.prefix('node', event.nodeId, event.nodeName) &&
    filters.prefix('command', event.command) &&
    filters.some('type', (type) => event.changes.some((change) => typeOf(change) === type)) &&
    filters.some('name', (name) =>
      event.changes.some((change) => nameOf(change) === name || change.id.startsWith(name)),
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
}: AuditEvent): object {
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
  if (table === 'imageCopies') return name.replace(/@.*$/, '')
  return table === 'imageNames' ? shortName(name) : name
}

/** Returns the object type for a table, such as `service` for `services`. */
function typeOf({ table }: AuditedChange): string {
  return DISPLAY_NAMES[table] ?? table.replace(/ies$/, 'y').replace(/s$/, '')
}
