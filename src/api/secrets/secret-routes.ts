/** `/secrets*` and `/configs*`, which share the same handlers. */
import { identifierFrom } from '../../base/identifiers.ts'
import {
  createFile,
  nounOf,
  removeFile,
  updateFile,
} from '../../control/commands/secret-commands.ts'
import type { FileTable } from '../../control/commands/secret-commands.ts'
import { fileJson } from './secret-json.ts'
import { Filters } from '../http/filters.ts'
import { findFile } from '../lookup.ts'
import { requireManager, requireWriter } from '../access/manager.ts'
import type { ApiComponents } from '../ports.ts'
import { empty, json } from '../http/reply.ts'
import type { Reply } from '../http/reply.ts'
import { jsonBody, parameter, versionParameter } from '../http/request.ts'
import type { ApiRequest } from '../http/request.ts'
import { route } from '../http/router.ts'
import type { Route } from '../http/router.ts'
import { decodeFile } from './secret-schema.ts'

const FILE_FILTERS = ['id', 'name', 'names', 'label'] as const

export function fileRoutes(components: ApiComponents): readonly Route[] {
  return (['secrets', 'configs'] as const).flatMap((table) => {
    const files = new FileHandlers(components, table)
    return [
      route('GET', `/${table}`, 'read', (request) => files.list(request)),
      route('POST', `/${table}/create`, 'change', (request) => files.create(request)),
      route('GET', `/${table}/{id}`, 'read', (request) => files.inspect(request)),
      route('POST', `/${table}/{id}/update`, 'change', (request) => files.update(request)),
      route('DELETE', `/${table}/{id}`, 'change', (request) => files.remove(request)),
    ]
  })
}

class FileHandlers {
  readonly #components: ApiComponents
  readonly #table: FileTable

  constructor(components: ApiComponents, table: FileTable) {
    this.#components = components
    this.#table = table
  }

  list(request: ApiRequest): Reply {
    const { store } = requireManager(this.#components)
    const filters = Filters.parse(request.query, FILE_FILTERS)
    const matching = store.list(this.#table).filter(({ id, spec }) => {
      return (
        filters.prefix('id', id) &&
        filters.prefix('name', spec.Name) &&
        filters.some('names', (name) => name === spec.Name) &&
        filters.labels('label', spec.Labels)
      )
    })
    return json(matching.map(fileJson))
  }

  inspect(request: ApiRequest): Reply {
    const { store } = requireManager(this.#components)
    return json(fileJson(findFile(store, this.#table, parameter(request, 'id'))))
  }

  async create(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const { spec, content = new Uint8Array() } = decodeFile(await jsonBody(request))
    // A retried request yields the same ID and gets the result of the first attempt.
    const id = identifierFrom(nounOf(this.#table), request.requestId)
    await propose(createFile(store, this.#table, { id, spec, content }))
    return json({ ID: id }, 201)
  }

  async update(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const table = this.#table
    const { id } = findFile(store, table, parameter(request, 'id'))
    const version = versionParameter(request, nounOf(table))
    const { spec, content } = decodeFile(await jsonBody(request))
    await propose(updateFile(store, { table, id }, { version, spec, content }))
    return empty()
  }

  async remove(request: ApiRequest): Promise<Reply> {
    const { store, propose } = requireWriter(this.#components, request)
    const file = findFile(store, this.#table, parameter(request, 'id'))
    await propose(removeFile(store, this.#table, file))
    return empty(204)
  }
}
