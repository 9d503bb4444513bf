/** Creates, lists, changes and revokes deploy keys. */
import * as z from 'zod'
import { requireManager, requireWriter } from '../../api/access/manager.ts'
import type { ApiComponents } from '../../api/components.ts'
import { SwarmError, invalidArgument } from '../../base/errors.ts'
import { identifierFrom, sha256Hex } from '../../base/identifiers.ts'
import { byName, nameList } from '../../base/wording.ts'
import { currentCluster } from '../../cluster/keys/cluster-keys.ts'
import { decode } from '../../http/decode.ts'
import { empty, json } from '../../http/reply.ts'
import { jsonBody, parameter, type ApiRequest } from '../../http/request.ts'
import { skeinRoute, type Route } from '../../http/router.ts'
import { isHostAccess, parseGrant } from '../../policy/deploy-keys/grants.ts'
import { KeyScope } from '../../policy/deploy-keys/key-scope.ts'
import { isBackupSecret, serviceExcesses } from '../../policy/deploy-keys/profile.ts'
import { requiredFormat } from '../../store/features.ts'
import { STACK_LABEL } from '../../store/specs/spec.ts'
import type { DeployKey } from '../../store/tables/deploy-keys.ts'
import { putAction } from '../../store/transactions/transaction.ts'
import type { StoreView } from '../../store/view.ts'
import type { ChangedKeyJson, KeyJson, NewKeyJson } from './api-types.ts'
import { formatKey } from './connection/key-string.ts'
import { managerAddresses } from './connection/managers.ts'

const SECRET_BYTES = 32
const STACKS_MAX = 50
const GRANTS_MAX = 1_000

const name = z
  .string()
  .regex(
    /^[a-z\d][\w.-]*$/i,
    'must be letters, digits, "_", "." or "-", starting with a letter or digit',
  )

const grants = z.array(z.string()).default([])
const createBody = z.strictObject({
  Name: name.max(64),
  Stacks: z.array(name.max(255)).min(1).max(STACKS_MAX),
  Allow: grants,
})
const updateBody = z.strictObject({ Allow: grants, Disallow: grants })

export function keyRoutes(components: ApiComponents): readonly Route[] {
  return [
    skeinRoute('GET /skein/keys', 'change', () => {
      const keys = requireManager(components).store.list('deployKeys').map(keyJson)
      return json(keys.toSorted((a, b) => byName(a.Name, b.Name)))
    }),
    skeinRoute('POST /skein/keys', 'change', async (request) =>
      json(await create(components, request), 201),
    ),
    skeinRoute('POST /skein/keys/{name}', 'change', async (request) =>
      json(await update(components, request)),
    ),
    skeinRoute('DELETE /skein/keys/{name}', 'change', async (request) => {
      const { store, propose } = requireWriter(components, request)
      const { id } = findKey(store, parameter(request, 'name'))
      await propose([{ type: 'remove', table: 'deployKeys', id }])
      return empty(204)
    }),
  ]
}

async function create(components: ApiComponents, request: ApiRequest): Promise<NewKeyJson> {
  const minimumFormat = requiredFormat('deployKeys')
  const { store, propose } = requireWriter(components, request, { minimumFormat })
  const { Name, Stacks, Allow } = decode(createBody, await jsonBody(request))
  const requested = { Name, Stacks: [...new Set(Stacks)], Allow: Allow.map(parseGrant) }
  const id = identifierFrom('deploy key', request.requestId)
  const secret = Buffer.from(components.random.bytes(SECRET_BYTES)).toString('base64url')
  const draft = { id, spec: requested, hash: sha256Hex(secret), imageOwners: {} }
  const inUse = missingGrants(new KeyScope(store, draft)).filter((grant) => !isHostAccess(grant))
  const spec = { ...requested, Allow: grantList([...requested.Allow, ...inUse]) }
  await propose([{ type: 'create', table: 'deployKeys', object: { ...draft, spec } }])
  const key = findKey(store, Name)
  const { rootPublicKey } = currentCluster(store)
  const Key = formatKey({ rootPublicKey, secret, addresses: managerAddresses(store) })
  if (key.hash === draft.hash) return { ...changedKeyJson(store, key), Key }
  const advice = `its secret cannot be shown again, so first run: skein key rm ${Name}`
  throw new SwarmError('ALREADY_EXISTS', `key ${Name} was created by an earlier attempt; ${advice}`)
}

async function update(components: ApiComponents, request: ApiRequest): Promise<ChangedKeyJson> {
  const { store, change } = requireWriter(components, request)
  const body = decode(updateBody, await jsonBody(request))
  const [added, removed] = [body.Allow.map(parseGrant), body.Disallow.map(parseGrant)]
  const current = (): DeployKey => findKey(store, parameter(request, 'name'))
  await change(() => {
    const key = current()
    const unknown = removed.filter((grant) => !key.spec.Allow.includes(grant))
    if (unknown.length > 0)
      throw invalidArgument(`key ${key.spec.Name} lacks ${nameList(unknown)}; see: skein key ls`)
    const Allow = grantList([...key.spec.Allow.filter((each) => !removed.includes(each)), ...added])
    return [putAction('deployKeys', { ...key, spec: { ...key.spec, Allow } }, key)]
  })
  return changedKeyJson(store, current())
}

function grantList(all: readonly string[]): string[] {
  const list = [...new Set(all)].toSorted(byName)
  if (list.length <= GRANTS_MAX) return list
  throw invalidArgument(`a key can have at most ${GRANTS_MAX} grants; create one for each stack`)
}

/** Returns the grants that the key lacks for deploying its stacks as they are now. */
function missingGrants(scope: KeyScope): string[] {
  const excesses = scope.services.flatMap(({ spec }) => serviceExcesses(scope, spec))
  return scope.refused(excesses).flatMap((excess) => excess.grants.slice(0, 1))
}

function ownBackupSecrets(scope: KeyScope): string[] {
  const own = scope.store.list('secrets').filter(({ spec }) => scope.owns(spec))
  return own.map(({ spec }) => spec.Name).filter((secret) => isBackupSecret(scope, secret))
}

function changedKeyJson(store: StoreView, key: DeployKey): ChangedKeyJson {
  const scope = new KeyScope(store, key)
  const missing = missingGrants(scope)
  const deployed = new Set(scope.services.map(({ spec }) => spec.Labels?.[STACK_LABEL]))
  const absent = key.spec.Stacks.filter((stack) => !deployed.has(stack))
  const risky = key.spec.Allow.filter(isHostAccess)
  const Warnings = [
    ...absent.map((stack) => `stack ${stack} does not exist yet; the key can create it`),
    ...(risky.length > 0
      ? [`these grants reach beyond the containers, and may lead to root: ${risky.join(', ')}`]
      : []),
    ...ownBackupSecrets(scope).map(
      (secret) =>
        `secret ${secret} says where backups go, and the key may have set it before it had the ` +
        `grant; unless you set it, replace it: skein secret rotate ${secret} FILE`,
    ),
    ...(missing.length > 0
      ? [`the key cannot deploy what runs now. To allow it, run: ${scope.grantCommand(missing)}`]
      : []),
  ]
  return { ...keyJson(key), Warnings }
}

function findKey(store: StoreView, reference: string): DeployKey {
  const [key] = store.find('deployKeys', 'name', reference)
  if (key !== undefined) return key
  throw new SwarmError('NOT_FOUND', `key ${reference} not found; see: skein key ls`)
}

function keyJson({ id, spec, meta }: DeployKey): KeyJson {
  return { ID: id, ...spec, CreatedAt: meta.createdAt }
}
