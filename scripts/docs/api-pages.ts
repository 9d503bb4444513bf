/** Builds the OpenAPI document and the reference page that shows its content. */
import { REFERENCE_PREFIX, type Schema } from './json-schema.ts'
import { buildOpenApi, type Body, type OpenApi, type Operation } from './openapi.ts'

const INTRODUCTION = `# API reference

<!-- Generated from the route declarations by \`npm run docs\`. Do not edit. -->

The daemon serves the [Docker Engine API](docker-compatibility.md) on its Unix socket. This page
lists the routes that Skein adds. [openapi.json](openapi.json) describes them in OpenAPI 3.1.

\`\`\`sh
curl --unix-socket /run/skein/skein.sock http://skein/skein/status
\`\`\`

- [Read-only users](access.md) can call only the routes whose access is \`read\`.
- To turn on a switch such as \`force\`, pass \`force=1\`. To pass a list, repeat the parameter.
- A failed request returns an [Error](#error) with a status of 400 or more. If an operation fails
  after it has started to stream its progress, the last line has an \`error\` field.
- A question mark follows the name of an optional field or parameter.`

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
  return `${blocks.filter((block) => block !== '').join('\n\n')}\n`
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
