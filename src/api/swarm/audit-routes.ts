/** `GET /skein/audit`, not Docker's: who changed what, oldest first. */
import type { AuditEvent, AuditedChange } from '../../store/audit/audit-event.ts'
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

const AUDIT_FILTERS = ['user', 'node', 'command', 'type', 'name'] as const

/** Tables and members that users know by another word. */
const WORDS: Readonly<Record<string, string>> = {
  cluster: 'swarm',
  imageNames: 'image',
  imageCopies: 'prefetch',
  sealedSecrets: 'KeysAndTokens',
  rootPublicKey: 'RootKey',
  keptUntil: 'KeptUntil',
}

/** The route of the notes. */
export function auditRoutes(components: ApiComponents): readonly Route[] {
  return [route('GET', '/skein/audit', 'look', (request) => list(components, request))]
}

function list(components: ApiComponents, request: ApiRequest): Reply {
  const { store } = requireManager(components)
  const filters = Filters.parse(request.query, AUDIT_FILTERS)
  const since = timeParameter(request, 'since') ?? 0
  const until = timeParameter(request, 'until') ?? Number.POSITIVE_INFINITY
  const tail = request.query.get('tail') ?? ''
  const found = store.audit().filter((note) => {
    const ms = Date.parse(note.at)
    return ms >= since && ms <= until && matches(note, filters)
  })
  const shown = /^\d+$/.test(tail) ? found.slice(Math.max(0, found.length - Number(tail))) : found
  return json(shown.map(noteJson))
}

/** `ann as root` is found by either name. */
function matches(note: AuditEvent, filters: Filters): boolean {
  return (
    filters.some('user', (user) => note.user.split(' as ').includes(user)) &&
    filters.prefix('node', note.nodeId, note.nodeName) &&
    filters.prefix('command', note.command) &&
    filters.some('type', (type) => note.changes.some((change) => typeOf(change) === type)) &&
    filters.some('name', (name) =>
      note.changes.some((change) => nameOf(change) === name || change.id.startsWith(name)),
    )
  )
}

function noteJson({
  index,
  at,
  user,
  nodeId,
  nodeName,
  command,
  changes,
  more,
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
      Members: change.members.map((member) => WORDS[member] ?? member),
    })),
    More: more,
  }
}

/** Images as users call them: `web:1`. */
function nameOf({ table, name }: AuditedChange): string {
  if (table === 'imageCopies') return name.replace(/@.*$/, '')
  return table === 'imageNames' ? shortName(name) : name
}

/** `service` for the table of services. */
function typeOf({ table }: AuditedChange): string {
  return WORDS[table] ?? table.replace(/s$/, '')
}
