/** `/secrets*` and `/configs*`, which share the same handlers. */
import { lookalikeWarnings } from '../../base/suggestions.ts'
import { at } from '../../base/assert.ts'
import { SwarmError } from '../../base/errors.ts'
import { identifierFrom } from '../../base/identifiers.ts'
import {
  createFile,
  nounOf,
  removeFile,
  updateFile,
  type FileTable,
} from '../../control/commands/secret-commands.ts'
import type { FileChange } from '../../control/commands/file-rotation.ts'
import { secretOrConfigJson } from './secret-json.ts'
import { decode } from '../../http/decode.ts'
import { Filters } from '../../http/filters.ts'
import { findSecretOrConfig } from '../lookup.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import { repositoryWarnings } from '../backups/backup-checks.ts'
import type { ApiComponents } from '../components.ts'
import { empty, json, type Reply, type JsonReply } from '../../http/reply.ts'
import { flag, jsonBody, parameter, versionParameter, type ApiRequest } from '../../http/request.ts'
import { route, skeinRoute, type Route } from '../../http/router.ts'
import {
  deployContent,
  isSupersededContent,
  rotate,
  takeRotateLabel,
  type JointRotationJson,
  type RotationJson,
} from './rotation.ts'
import { decodeRotation, decodeSecretOrConfig, jointRotationBody } from './secret-schema.ts'
import { rememberDeleted } from '../../control/commands/deployed-version.ts'

const FILTERS = ['id', 'name', 'names', 'label'] as const

export function secretAndConfigRoutes(components: ApiComponents): readonly Route[] {
  const routes = (['secrets', 'configs'] as const).flatMap((table) => {
    const handlers = new SecretOrConfigHandlers(components, table)
    return [
      route('GET', `/${table}`, 'read', (request) => handlers.list(request)),
      route('POST', `/${table}/create`, 'change', (request) => handlers.create(request)),
      route('GET', `/${table}/{id}`, 'read', (request) => handlers.inspect(request)),
      route('POST', `/${table}/{id}/update`, 'change', (request) => handlers.update(request)),
      route('DELETE', `/${table}/{id}`, 'change', (request) => handlers.remove(request)),
      skeinRoute(`POST /skein/${table}/{id}/rotate`, 'change', (request) =>
        handlers.rotate(request),
      ),
    ]
  })
  return [
    ...routes,
    skeinRoute('POST /skein/rotations', 'change', (request) => rotateSeveral(components, request)),
  ]
}

async function rotateSeveral(
  components: ApiComponents,
  request: ApiRequest,
): Promise<JsonReply<JointRotationJson>> {
  const { store } = requireManager(components)
  const { Secrets = [], Configs = [] } = decode(jointRotationBody, await jsonBody(request))
  const changesOf = (table: FileTable, entries: typeof Secrets): FileChange[] =>
    entries.map(({ Name: reference, ...body }) => {
      const { Name: name } = findSecretOrConfig(store, table, reference).spec
      const id = identifierFrom(nounOf(table), `${request.requestId} ${name}`)
      return { table, name, target: { id, ...decodeRotation(body) } }
    })
  const changes = [...changesOf('secrets', Secrets), ...changesOf('configs', Configs)]
  return json(await rotate(components, request, changes))
}

class SecretOrConfigHandlers {
  readonly #components: ApiComponents
  readonly #table: FileTable

  constructor(components: ApiComponents, table: FileTable) {
    this.#components = components
    this.#table = table
  }

  list(request: ApiRequest): Reply {
    const { store } = requireManager(this.#components)
    const filters = Filters.parse(request.query, FILTERS)
    const matching = store.list(this.#table).filter(({ id, spec }) => {
      return (
        filters.prefix('id', id) &&
        filters.prefix('name', spec.Name) &&
        filters.some('names', (name) => name === spec.Name) &&
        filters.labels('label', spec.Labels)
      )
    })
    return json(matching.map(secretOrConfigJson))
  }

  inspect(request: ApiRequest): Reply {
    const { store } = requireManager(this.#components)
    return json(
      secretOrConfigJson(findSecretOrConfig(store, this.#table, parameter(request, 'id'))),
    )
  }

  async create(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const table = this.#table
    const { spec: sent, content = new Uint8Array() } = decodeSecretOrConfig(await jsonBody(request))
    const { spec, mayRotate } = takeRotateLabel(table, sent)
    // A retried request yields the same ID and gets the result of the first attempt.
    const id = identifierFrom(nounOf(table), request.requestId)
    const [existing] = mayRotate ? store.find(table, 'name', spec.Name) : []
    if (existing === undefined) {
      const names = store.list(table).map((file) => file.spec.Name)
      await propose(createFile(store, table, { id, spec, content }))
      const Warnings = [
        ...lookalikeWarnings(nounOf(table), spec.Name, names),
        ...(table === 'secrets' ? repositoryWarnings(spec.Name, content) : []),
      ]
      return json({ ID: id, ...(Warnings.length > 0 && { Warnings }) }, 201)
    }
    if (spec.Templating !== undefined && spec.Templating.Name !== existing.spec.Templating?.Name) {
      const message = `${nounOf(table)} ${spec.Name}: a rotation cannot change the template driver`
      throw new SwarmError('INVALID_ARGUMENT', message)
    }
    const target = { id, content, labels: spec.Labels }
    const { Versions } = await rotate(this.#components, request, [
      { table, name: spec.Name, target },
    ])
    return json({ ID: at(Versions, 0).ID }, 201)
  }

  async rotate(request: ApiRequest): Promise<JsonReply<RotationJson>> {
    const { store } = requireManager(this.#components)
    const table = this.#table
    const id = identifierFrom(nounOf(table), request.requestId)
    const target = { id, ...decodeRotation(await jsonBody(request)) }
    const { Name: name } = findSecretOrConfig(store, table, parameter(request, 'id')).spec
    const { Versions, ...outcome } = await rotate(this.#components, request, [
      { table, name, target },
    ])
    return json({ ...at(Versions, 0), ...outcome })
  }

  async update(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const table = this.#table
    const file = findSecretOrConfig(store, table, parameter(request, 'id'))
    const version = versionParameter(request, nounOf(table))
    const { spec: sent, content } = decodeSecretOrConfig(await jsonBody(request))
    const { spec } = takeRotateLabel(table, sent)
    if (content !== undefined && flag(request, 'rotate')) {
      const next = { spec, content }
      return json(await deployContent(this.#components, request, { table, file, ...next }))
    }
    // A Skein extension for `stack deploy`.
    const isWarned = flag(request, 'keepRotated')
    const isSuperseded =
      content !== undefined && isSupersededContent(store, { table, file }, { content, isWarned })
    const update = { version, spec, content: isSuperseded ? undefined : content }
    await propose(updateFile(store, { table, id: file.id }, update))
    if (!isSuperseded || !isWarned) return empty()
    const warning =
      `The ${nounOf(table)} ${spec.Name} has been rotated, so the content in the stack file is not ` +
      `used. To use it: skein ${nounOf(table)} rotate ${spec.Name} FILE (skein deploy ` +
      'rotates edited files by itself)'
    return json({ Warnings: [warning] })
  }

  async remove(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const file = findSecretOrConfig(store, this.#table, parameter(request, 'id'))
    await propose([
      ...removeFile(store, this.#table, file),
      ...rememberDeleted(store, this.#table, file),
    ])
    return empty(204)
  }
}
