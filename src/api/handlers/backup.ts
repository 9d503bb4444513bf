/** `/skein/backup`, not Docker's: what a swarm defines, sealed, and back. */
import { SwarmError, isSwarmError } from '../../base/errors.ts'
import type { ErrorCode } from '../../base/errors.ts'
import { restoreDefinition, saveDefinitions, savedDefinitions } from '../../control/backup.ts'
import { requireManager, requireWriter } from '../manager.ts'
import type { ApiComponents } from '../ports.ts'
import { json } from '../reply.ts'
import type { Reply } from '../reply.ts'
import { wholeBody } from '../request.ts'
import type { ApiRequest } from '../request.ts'
import { route } from '../router.ts'
import type { Route } from '../router.ts'

/** Most bytes of a backup: some hundred services with their files take a few MB. */
const BACKUP_BYTES_MAX = 64 * 1024 * 1024

/** Codes that speak of one object: the others can be made all the same. */
const REFUSALS: readonly ErrorCode[] = [
  'ALREADY_EXISTS',
  'FAILED_PRECONDITION',
  'INVALID_ARGUMENT',
  'NOT_FOUND',
  'PERMISSION_DENIED',
  'UNIMPLEMENTED',
]

/** Routes of backups. */
export function backupRoutes(components: ApiComponents): readonly Route[] {
  return [
    route('GET', '/skein/backup', 'change', () => save(components)),
    route('POST', '/skein/backup', 'change', (request) => restore(components, request)),
  ]
}

async function save(components: ApiComponents): Promise<Reply> {
  const { store } = requireManager(components)
  const { key, box } = await components.swarm.management.sealBackup(saveDefinitions(store))
  if (`${key}\n`.length + box.length > BACKUP_BYTES_MAX) {
    const what = `too large to be restored; the limit is ${BACKUP_BYTES_MAX} bytes`
    throw new SwarmError('RESOURCE_EXHAUSTED', `backup: ${what}; remove unused configs and secrets`)
  }
  return json({ Key: key, Data: Buffer.from(box).toString('base64') })
}

/** The body is the key, a line feed, and the sealed definitions. */
async function restore(components: ApiComponents, request: ApiRequest): Promise<Reply> {
  const { store, propose } = requireWriter(components, request)
  const body = Buffer.from(await wholeBody(request.body, BACKUP_BYTES_MAX))
  const end = body.indexOf('\n')
  const key = body.subarray(0, end).toString()
  const { management } = components.swarm
  const objects = savedDefinitions(await management.openBackup(key, body.subarray(end + 1)))
  const ids = new Map<string, string>()
  const answer = { Restored: [] as string[], Kept: [] as string[], Refused: [] as string[] }
  for (const [part, saved] of objects.entries()) {
    const name = `${saved.table.slice(0, -1)} ${saved.spec.Name}`
    try {
      const actions = restoreDefinition(store, saved, ids)
      if (actions !== undefined) await propose(actions, part)
      answer[actions === undefined ? 'Kept' : 'Restored'].push(name)
    } catch (error) {
      if (!isSwarmError(error) || !REFUSALS.includes(error.code)) throw error
      answer.Refused.push(`${name}: ${error.message}`)
    }
  }
  return json(answer)
}
