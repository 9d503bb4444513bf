/** `/secrets*` and `/configs*`, which share the same handlers. */
import { identifierFrom } from '../../base/identifiers.ts'
import {
  createFile,
  nounOf,
  removeFile,
  updateFile,
} from '../../control/commands/secret-commands.ts'
import type { FileTable } from '../../control/commands/secret-commands.ts'
import { secretOrConfigJson } from './secret-json.ts'
import { Filters } from '../http/filters.ts'
import { findSecretOrConfig } from '../lookup.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody, parameter, versionParameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { decodeSecretOrConfig } from './secret-schema.ts'

const FILTERS = ['id', 'name', 'names', 'label'] as const

export function secretAndConfigRoutes(components: ApiComponents): readonly Route[] {
  return (['secrets', 'configs'] as const).flatMap((table) => {
    const handlers = new SecretOrConfigHandlers(components, table)
    return [
      route('GET', `/${table}`, 'read', (request) => handlers.list(request)),
      route('POST', `/${table}/create`, 'change', (request) => handlers.create(request)),
      route('GET', `/${table}/{id}`, 'read', (request) => handlers.inspect(request)),
      route('POST', `/${table}/{id}/update`, 'change', (request) => handlers.update(request)),
      route('DELETE', `/${table}/{id}`, 'change', (request) => handlers.remove(request)),
    ]
  })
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
    const { spec, content = new Uint8Array() } = decodeSecretOrConfig(await jsonBody(request))
    // A retried request yields the same ID and gets the result of the first attempt.
    const id = identifierFrom(nounOf(this.#table), request.requestId)
    await propose(createFile(store, this.#table, { id, spec, content }))
    return json({ ID: id }, 201)
  }

  async update(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const table = this.#table
    const { id } = findSecretOrConfig(store, table, parameter(request, 'id'))
    const version = versionParameter(request, nounOf(table))
    const { spec, content } = decodeSecretOrConfig(await jsonBody(request))
    await propose(updateFile(store, { table, id }, { version, spec, content }))
    return empty()
  }

  async remove(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const file = findSecretOrConfig(store, this.#table, parameter(request, 'id'))
    await propose(removeFile(store, this.#table, file))
    return empty(204)
  }
}
