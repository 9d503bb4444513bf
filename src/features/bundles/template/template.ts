/** The part of a manifest that holds the stack files, and says what they need at a site. */
import * as z from 'zod'
import type { Stack } from '../../../compose/load.ts'
import type { Service } from '../../../compose/schema.ts'
import type { EnvironmentFile } from '../../../compose/service-schema.ts'
import { fileName, isDotEnv, isRelative } from './bundle-paths.ts'

const variableSchema = z.object({
  name: z.string(),
  isRequired: z.boolean(),
  /** The default, as it is written in the stack file. */
  fallback: z.string().optional(),
  description: z.string().optional(),
})

const secretSchema = z.object({
  name: z.string(),
  /** The site's file, or the variables, from which the secret is created. */
  file: z.string().optional(),
  variables: z.array(z.string()),
})

const id = z.int().nonnegative()

const fileInfoSchema = z.object({
  type: z.enum(['file', 'directory', 'symlink', 'special']),
  mode: z.int().nonnegative(),
  sizeBytes: z.int().nonnegative(),
  linkPath: z.string(),
  names: z.array(z.string().regex(/^(?!\.\.?$)[^/]+$/)).readonly(),
  inode: z
    .object({ uid: id, gid: id, specialBits: id.max(0o7000), id: z.string().optional() })
    .optional(),
})

export const templateSchema = z.object({
  dialect: z.literal('compose').optional(),
  /** The files that were given with `-c`, in order. */
  stackFiles: z.array(z.string()).min(1),
  /** Every file that the stack reads, in Base64. Names are as in `bundle-paths.ts`. */
  files: z.array(z.object({ name: z.string(), data: z.base64() })),
  /** The sources of relative bind mounts, and their entries. A missing one has no `info`. */
  mounted: z
    .array(
      z.object({ name: z.string(), followsLink: z.boolean(), info: fileInfoSchema.optional() }),
    )
    .optional(),
  /** The sources that lead through symbolic links, and where they end. */
  links: z.array(z.object({ name: z.string(), target: z.string() })).optional(),
  /** The user ID of the owner of the project's directory. */
  owner: id.optional(),
  /** The variables that chose the images and files. The value is null if it was unset. */
  fixed: z.array(z.object({ name: z.string(), value: z.string().nullable() })),
  variables: z.array(variableSchema),
  secrets: z.array(secretSchema),
  /** The other objects that must exist at the site. */
  externals: z.array(z.object({ kind: z.string(), name: z.string() })),
  /** The services with `env_file: .env`, which get all of the site's variables. */
  dotEnvServices: z.array(z.string()),
})

export type Template = z.output<typeof templateSchema>

export function envFilesOf({ env_file: files = [] }: Service): Exclude<EnvironmentFile, string>[] {
  return files.map((entry) => (typeof entry === 'string' ? { path: entry } : entry))
}

export function dotEnvOf(service: Service): Exclude<EnvironmentFile, string> | undefined {
  return envFilesOf(service).find(({ path = '' }) => isDotEnv(path))
}

/** A site lacks the stack file's directory, and only Compose bundles pack mounts. */
export function relativeMountProblems({ services }: Stack): string[] {
  return Object.entries(services).flatMap(([name, { volumes = [] }]) =>
    volumes
      .filter(
        ({ type, source = '', localSource }) =>
          type === 'bind' && !localSource && isRelative(source),
      )
      .map(
        ({ source = '' }) =>
          `service ${name}: the bind mount ${fileName(source)} is relative to the stack file, ` +
          'whose directory is not at the site; use a config, a volume or an absolute path',
      ),
  )
}
