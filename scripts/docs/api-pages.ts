/** Builds the OpenAPI document and the reference page that shows its content. */
import { REFERENCE_PREFIX, type Schema } from './json-schema.ts'
import { buildOpenApi, type Body, type OpenApi, type Operation } from './openapi.ts'

const COLUMNS_MAX = 100

const INTRODUCTION = `# API reference

<!-- Generated from the route declarations by \`npm run docs\`. Do not edit. -->

The daemon serves the [Docker Engine API](docker-compatibility.md) on its Unix socket. This page
lists the routes that Skein adds. [openapi.json](openapi.json) describes them in OpenAPI 3.1.

\`\`\`sh
curl --unix-socket /run/skein/skein.sock http://skein/skein/status
\`\`\`

## Conventions

- **Most routes need a manager.** A worker, or a node outside a swarm, answers them with 503.
  Workers do serve \`status\`, \`changes\`, \`ports\`, \`links\`, \`packs\`, \`registry\`, \`ui\`,
  \`nodes/{id}/reach\`, \`GET /skein/images\` and \`GET /skein/executables/{digest}\`. For their own
  node, they also serve \`stats\`, \`mesh\`, \`snapshots\`, \`nodes/{id}/storage\`,
  \`nodes/{node}/volumes\`, and a volume's \`files\` and \`locations\`.
- [Read-only users](access.md) can call only the routes whose access is \`read\`.
- You can refer to a node, service, secret, config or webhook in a path by its name or ID.
- Bodies are JSON unless a content type is given. A question mark follows the name of an optional
  field or parameter.
- A query parameter that you set to \`1\`, as in \`force=1\`, is a switch. It is off if its value is
  empty, \`0\`, \`false\`, \`no\` or \`none\`, and on for any other value.
- To pass a list in a query, repeat the parameter: \`node=a&node=b\`.
- \`filters\` is a URL-encoded JSON object with a list of values for each key, as in Docker:
  \`{"name":["web"]}\`.
- Times in responses are RFC 3339 strings. A name that ends in \`Ms\` is a number of milliseconds.
- A failed request returns an [Error](#error) with a status of 400 or more. If an operation fails
  after it has started to stream its progress, the last line has an \`error\` field.

## Routes`

/** The text of each file, keyed by its path in the repository. */
export function buildApiPages(root: string): Map<string, string> {
  const document = buildOpenApi(root)
  return new Map([
    ['docs/reference/openapi.json', `${JSON.stringify(document, undefined, 2)}\n`],
    ['docs/reference/api.md', buildPage(document)],
  ])
}

function buildPage({ paths, components }: OpenApi): string {
  const areas = Map.groupBy(Object.entries(paths), ([path]) => path.split('/')[2])
  const blocks = [
    INTRODUCTION,
    [...areas.keys()].map((area) => `[${area}](#skein${area})`).join(' ·\n'),
  ]
  for (const [area, entries] of areas) {
    blocks.push(`## /skein/${area}`)
    for (const [path, operations] of entries) {
      for (const [method, operation] of Object.entries(operations)) {
        blocks.push(`### ${method.toUpperCase()} ${path}`, operation.summary, details(operation))
      }
    }
  }
  blocks.push('## Types')
  for (const [name, schema] of Object.entries(components.schemas)) {
    blocks.push(
      `### ${name}`,
      schema.description ?? '',
      fields(schema).join('\n') || typeText(schema),
    )
  }
  const text = blocks.filter((block) => block !== '').join('\n\n')
  return `${text.split('\n').map(wrap).join('\n')}\n`
}

/** Breaks a line at spaces, and aligns the rest with the text of its list item. */
function wrap(line: string): string {
  const margin = line.search(/[^ -]/)
  const end = line.lastIndexOf(' ', COLUMNS_MAX)
  if (line.length <= COLUMNS_MAX || end <= margin) return line
  return `${line.slice(0, end)}\n${wrap(' '.repeat(margin) + line.slice(end + 1))}`
}

function details(operation: Operation): string {
  const query = operation.parameters
    .filter((parameter) => parameter.in === 'query')
    .flatMap(({ name, schema, required }) => field(name, schema, required))
  const label = operation['x-json-lines'] ? 'Each line of the response' : 'Response'
  return [
    `- Access: \`${operation['x-access']}\``,
    ...(query.length === 0 ? [] : ['- Query:', ...indent(query)]),
    ...(operation.requestBody ? bodyItems('Request', operation.requestBody) : []),
    ...bodyItems(label, operation.responses['2XX']),
  ].join('\n')
}

function bodyItems(label: string, { content }: Body): string[] {
  if (content === undefined) return [`- ${label}: no body`]
  return Object.entries(content).flatMap(([type, { schema }]) =>
    schema === undefined ? `- ${label}: \`${type}\`` : item(label, schema),
  )
}

function item(label: string, schema: Schema): string[] {
  const description = schema.description === undefined ? '' : `. ${schema.description}`
  return [`- ${label}: ${typeText(schema)}${description}`, ...indent(fields(schema))]
}

function field(name: string, schema: Schema, isRequired: boolean): string[] {
  return item(`\`${name}${isRequired ? '' : '?'}\``, schema)
}

/** Lists the fields of the anonymous objects in a schema. */
function fields({
  properties,
  required = [],
  anyOf = [],
  items,
  additionalProperties,
}: Schema): string[] {
  if (properties !== undefined) {
    return Object.entries(properties).flatMap(([name, schema]) =>
      field(name, schema, required.includes(name)),
    )
  }
  const nested = [anyOf, items ?? additionalProperties ?? []].flat()
  const forms = nested.map(fields).filter((lines) => lines.length > 0)
  if (forms.length < 2) return forms.flat()
  return forms.flatMap((lines, index) => [index === 0 ? '- Either:' : '- Or:', ...indent(lines)])
}

function typeText(schema: Schema): string {
  const { $ref, anyOf, items, properties, additionalProperties: values } = schema
  const name = $ref?.slice(REFERENCE_PREFIX.length)
  if (name !== undefined) return `[${name}](#${name.toLowerCase()})`
  if (schema.enum) return schema.enum.map((value) => `\`${JSON.stringify(value)}\``).join(' or ')
  if (anyOf) return [...new Set(anyOf.map(typeText))].join(' or ')
  if (items) return items.anyOf ? `list of (${typeText(items)})` : `list of ${typeText(items)}`
  return values && !properties ? `map of ${typeText(values)}` : (schema.type ?? 'any value')
}

function indent(lines: readonly string[]): string[] {
  return lines.map((line) => `  ${line}`)
}
