/** Builds the OpenAPI document from the route declarations, which it reads with the compiler. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { API, type Checker, type Symbol as Member } from 'typescript/sync'
import manifest from '../../package.json' with { type: 'json' }
import { REFERENCE_PREFIX, SchemaBuilder, type Schema } from './json-schema.ts'

export interface Body {
  readonly description?: string
  readonly required?: boolean
  readonly content?: Readonly<Record<string, { readonly schema?: Schema }>>
}

interface Parameter {
  readonly name: string
  readonly in: 'path' | 'query'
  readonly required: boolean
  readonly schema: Schema
}

export interface Operation {
  readonly operationId: string
  readonly summary: string
  readonly 'x-access': string
  /** Set if the response's schema describes each of its lines. */
  readonly 'x-json-lines'?: true
  readonly parameters: readonly Parameter[]
  readonly requestBody?: Body
  readonly responses: { readonly '2XX': Body; readonly default: { readonly $ref: string } }
}

export interface OpenApi {
  readonly openapi: string
  readonly info: Readonly<Record<'title' | 'version' | 'description', string>>
  readonly paths: Record<string, Record<string, Operation>>
  readonly components: {
    readonly responses: Readonly<Record<string, Body>>
    readonly schemas: Readonly<Record<string, Schema>>
  }
}

const MEMBERS = ['access', 'query', 'request', 'consumes', 'response', 'lines', 'produces']
const JSON_TYPE = 'application/json'
const ERROR: Schema = {
  type: 'object',
  properties: { message: { type: 'string' } },
  required: ['message'],
}

export function buildOpenApi(root: string): OpenApi {
  const compiler = new API({ cwd: root })
  try {
    const openProjects = [join(root, 'tsconfig.source.json')]
    const { checker } = compiler.createSnapshot({ openProjects }).getProjects()[0] ?? assert.fail()
    const file = join(root, 'src/http/skein-routes.ts')
    const position = readFileSync(file, 'utf8').indexOf('SkeinRoutes {')
    const routes = checker.getTypeAtPosition(file, position) ?? assert.fail(`${file} has no routes`)
    return buildDocument(checker, checker.getPropertiesOfType(routes))
  } finally {
    compiler.close()
  }
}

function buildDocument(checker: Checker, routes: readonly Member[]): OpenApi {
  const builder = new SchemaBuilder(checker)
  const paths: OpenApi['paths'] = {}
  for (const route of routes.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const [method = '', path = ''] = route.name.split(' ')
    try {
      paths[path] = { ...paths[path], [method.toLowerCase()]: operation(checker, builder, route) }
    } catch (cause) {
      throw new Error(`the declaration of ${route.name} is invalid`, { cause })
    }
  }
  const content = { [JSON_TYPE]: { schema: { $ref: `${REFERENCE_PREFIX}Error` } } }
  return {
    openapi: '3.1.0',
    info: {
      title: 'Skein API',
      version: manifest.version,
      description:
        'The routes that Skein adds to the Docker Engine API, on the same Unix socket. Most need ' +
        'a manager, and return 503 on a worker. See the [conventions](api.md#conventions).',
    },
    paths: sortedObject(Object.entries(paths)),
    components: {
      responses: { Error: { description: 'The request failed.', content } },
      schemas: sortedObject([...builder.named, ['Error', ERROR]]),
    },
  }
}

function operation(checker: Checker, builder: SchemaBuilder, route: Member): Operation {
  const declared: Record<string, Schema> = {}
  for (const member of checker.getPropertiesOfType(builder.typeOf(route))) {
    const [name, type] = [member.name, builder.typeOf(member)]
    assert(MEMBERS.includes(name), `${name} is not one of ${MEMBERS.join(', ')}`)
    declared[name] = name === 'query' ? builder.objectSchema(type) : builder.schemaOf(type)
  }
  const { access, query, request, consumes, lines, response = lines, produces } = declared
  const description = lines
    ? 'A stream with one JSON value on each line.'
    : 'The request succeeded.'
  const requestBody = body(request, consumes)
  return {
    operationId: route.name
      .toLowerCase()
      .replace('/skein', '')
      .replaceAll(/\W+(\w?)/g, (_, letter: string) => letter.toUpperCase()),
    summary: builder.describe(route).description ?? assert.fail('it needs a comment'),
    'x-access': String(access?.enum?.[0]),
    ...(lines && { 'x-json-lines': true }),
    parameters: parameters(route.name, query),
    ...(requestBody && { requestBody: { required: true, ...requestBody } }),
    responses: {
      '2XX': { description, ...body(response, produces) },
      default: { $ref: '#/components/responses/Error' },
    },
  }
}

function parameters(route: string, { properties = {}, required = [] }: Schema = {}): Parameter[] {
  return [
    ...(route.match(/(?<=\{)\w+/g) ?? []).map((name): Parameter => {
      return { name, in: 'path', required: true, schema: { type: 'string' } }
    }),
    ...Object.entries(properties).map(([name, schema]): Parameter => {
      return { name, in: 'query', required: required.includes(name), schema }
    }),
  ]
}

function body(schema: Schema | undefined, contentTypes: Schema | undefined): Body | undefined {
  const types = contentTypes?.enum?.map(String) ?? (schema && [JSON_TYPE])
  return (
    types && { content: Object.fromEntries(types.map((type) => [type, schema ? { schema } : {}])) }
  )
}

function sortedObject<T>(entries: readonly (readonly [string, T])[]): Record<string, T> {
  return Object.fromEntries(entries.toSorted(([a], [b]) => (a < b ? -1 : 1)))
}
