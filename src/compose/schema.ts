/** What a stack file may have. Source: compose-spec, `docker stack` where it knows more. */
import { z } from 'zod'
import * as field from './fields.ts'
import { service } from './service-schema.ts'
import type { Service } from './service-schema.ts'

const { flag, labels, members, text } = field

/** `external: {name: x}` is an old way to write `external: true` and `name: x`. */
function maybeExternal<S extends z.ZodType>(schema: S): z.ZodPreprocess<S> {
  return z.preprocess((value, context) => {
    const { external, ...rest } = (value ?? {}) as { readonly external?: unknown; name?: unknown }
    if (typeof external !== 'object' || external === null || !('name' in external)) return value
    if (rest.name !== undefined) {
      const message = 'the name stands here a second time; remove it here'
      context.addIssue({ code: 'custom', path: ['external', 'name'], message })
    }
    return { ...rest, external: 'true', name: external.name }
  }, schema)
}

const pool = members({ subnet: text, ip_range: text, gateway: text, aux_addresses: labels })

const network = members({
  name: text,
  driver: text,
  driver_opts: labels,
  ipam: members({ driver: text, config: z.array(pool), options: labels }),
  external: flag,
  internal: flag,
  attachable: flag,
  enable_ipv4: flag,
  enable_ipv6: flag,
  labels,
})

const volume = members({
  name: text,
  driver: text,
  driver_opts: labels,
  external: flag,
  labels,
})

const fileObject = members({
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

/** Other stack files that a file brings along. */
const includes = field.listOf<Include>(
  (path) => [{ path: [path] }],
  members({ path: field.textOrList, project_directory: text, env_file: field.textOrList }),
)

/** Files that are read as one, with their own directory. */
interface Include {
  readonly path?: readonly string[]
  readonly project_directory?: string
  readonly env_file?: readonly string[]
}

/** Objects by name; a name without a value stands for an object without members. */
function objects<S extends z.ZodType>(schema: S): z.ZodPreprocess<z.ZodRecord<z.ZodString, S>> {
  return z.preprocess(
    (value) => {
      if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
      return Object.fromEntries(
        Object.entries(value)
          .filter(([name]) => !name.startsWith('x-'))
          .map(([name, member]) => [name, (member as unknown) ?? {}]),
      )
    },
    z.record(z.string().regex(/^[\w.-]+$/, 'may have letters, digits, ".", "_" and "-"'), schema),
  )
}

/** A whole file. */
export const stackFile = members({
  version: text,
  name: text,
  include: includes,
  services: objects(service),
  networks: objects(maybeExternal(network)),
  volumes: objects(maybeExternal(volume)),
  secrets: objects(maybeExternal(fileObject)),
  configs: objects(maybeExternal(fileObject)),
})

export type { Service }
export type Network = z.output<typeof network>
export type FileObject = z.output<typeof fileObject>
export type StackFile = z.output<typeof stackFile>
