/** The schema of a stack file. Source: compose-spec, plus the extensions of `docker stack`. */
import * as z from 'zod'
import * as field from './fields.ts'
import { service, type Service } from './service-schema.ts'

const { flag, labels, mapping, text } = field

/** `external: {name: x}` is the legacy form of `external: true` with `name: x`. */
function maybeExternal<S extends z.ZodType>(schema: S): z.ZodPreprocess<S> {
  return z.preprocess((value, context) => {
    const { external, ...rest } = (value ?? {}) as { readonly external?: unknown; name?: unknown }
    if (typeof external !== 'object' || external === null || !('name' in external)) return value
    if (rest.name !== undefined) {
      const message = 'conflicts with "name"; remove this one'
      context.addIssue({ code: 'custom', path: ['external', 'name'], message })
    }
    return { ...rest, external: 'true', name: external.name }
  }, schema)
}

const pool = mapping({ subnet: text, ip_range: text, gateway: text, aux_addresses: labels })

const network = mapping({
  name: text,
  driver: text,
  driver_opts: labels,
  ipam: mapping({ driver: text, config: z.array(pool), options: labels }),
  external: flag,
  internal: flag,
  attachable: flag,
  enable_ipv4: flag,
  enable_ipv6: flag,
  labels,
})

const volume = mapping({
  name: text,
  driver: text,
  driver_opts: labels,
  external: flag,
  labels,
})

const secretOrConfig = mapping({
  name: text,
  file: text,
  content: text,
  environment: text,
  external: flag,
  labels,
  driver: text,
  driver_opts: labels,
  template_driver: text,
})

/** The `include` list of other stack files. */
const includes = field.listOf<Include>(
  (path) => [{ path: [path] }],
  mapping({ path: field.stringOrList, project_directory: text, env_file: field.stringOrList }),
)

/** A group of files that are merged together and have their own project directory. */
interface Include {
  readonly path?: readonly string[]
  readonly project_directory?: string
  readonly env_file?: readonly string[]
}

/** A mapping of named objects. A name without a value is an empty object. */
function namedObjects<S extends z.ZodType>(
  schema: S,
): z.ZodPreprocess<z.ZodRecord<z.ZodString, S>> {
  return z.preprocess(
    (value) => {
      if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
      return Object.fromEntries(
        Object.entries(value)
          .filter(([name]) => !name.startsWith('x-'))
          .map(([name, member]) => [name, (member as unknown) ?? {}]),
      )
    },
    z.record(
      z.string().regex(/^[\w.-]+$/, 'may contain only letters, digits, ".", "_" and "-"'),
      schema,
    ),
  )
}

/** The schema of a whole file. */
export const stackFile = mapping({
  version: text,
  name: text,
  include: includes,
  models: z.unknown(),
  services: namedObjects(service),
  networks: namedObjects(maybeExternal(network)),
  volumes: namedObjects(maybeExternal(volume)),
  secrets: namedObjects(maybeExternal(secretOrConfig)),
  configs: namedObjects(maybeExternal(secretOrConfig)),
})

export type { Service }
export type Network = z.output<typeof network>
export type SecretOrConfig = z.output<typeof secretOrConfig>
export type StackFile = z.output<typeof stackFile>

/** Whose meaning a file has: that of `docker stack`, or that of Docker Compose. */
export type Dialect = 'swarm' | 'compose'

/** A stack after all of its files have been merged. */
export interface Stack extends Required<Omit<StackFile, 'name' | 'include' | 'models'>> {
  readonly dialect: Dialect
  /** Top-level extension keys (`x-…`). */
  readonly extensions: Readonly<Record<string, unknown>>
}
