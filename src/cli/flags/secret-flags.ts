/**
 * Parses a service's `--secret` and `--config` flags, in Docker's short and long syntax. Each flag
 * is resolved to a reference, which holds both the name and the ID. The behaviour follows Docker's
 * `opts.SecretOpt` and `service.ParseSecrets`.
 */
import type {
  ConfigReference,
  ContainerSpec,
  FileTarget,
  SecretReference,
} from '../../store/specs/spec.ts'
import type { Arguments } from '../parser/arguments.ts'
import { CommandError, invalidFlag } from '../parser/command.ts'
import { filterQuery, type SwarmApi } from '../../client/swarm-api.ts'

/** Readable by every user in the container. */
const MODE_DEFAULT = '0444'

/** The largest valid file mode. */
const MODE_MAX = 0o7777

/** A secret or config as a flag specifies it, before its ID has been looked up. */
interface UnresolvedReference {
  readonly name: string
  readonly target: FileTarget
}

/** Secret and config references for a container spec. */
export interface SecretAndConfigReferences {
  readonly secrets: readonly SecretReference[]
  readonly configs: readonly ConfigReference[]
}

type Kind = 'secret' | 'config'

/**
 * Parses `NAME` or `source=NAME,target=PATH,uid=1000,gid=1000,mode=0400`.
 * @throws CommandError
 */
export function parseSecretOrConfigFlag(text: string, kind: Kind): UnresolvedReference {
  const fields = /[,=]/.test(text) ? parseLongForm(text, kind) : { source: text }
  const { source = '', target = '', uid = '0', gid = '0', mode = MODE_DEFAULT } = fields
  if (source === '') throw invalidFlag(kind, text, 'source is required')
  const Mode = parseMode(mode)
  if (Mode === undefined) throw invalidFlag(kind, text, `invalid mode specified: "${mode}"`)
  return {
    name: source,
    target: { Name: target === '' ? source : target, UID: uid, GID: gid, Mode },
  }
}

const FIELDS = ['source', 'target', 'uid', 'gid', 'mode'] as const

function parseLongForm(text: string, kind: Kind): { [name in (typeof FIELDS)[number]]?: string } {
  const entries = text.split(',').map((field) => {
    const [key = '', ...value] = field.split('=')
    if (key === '' || value.length === 0) {
      throw invalidFlag(kind, text, `invalid field '${field}' must be a key=value pair`)
    }
    const name = FIELDS.find((item) => item === key.toLowerCase().replace(/^src$/, 'source'))
    if (name === undefined)
      throw invalidFlag(kind, text, `invalid field in ${kind} request: ${key}`)
    return [name, value.join('=')] as const
  })
  return Object.fromEntries(entries)
}

/** Parses a number in Go's syntax: `0444` and `0o444` are octal, and `292` is decimal. */
function parseMode(text: string): number | undefined {
  const octal = /^0o?([0-7]+)$/i.exec(text)?.[1]
  const mode = octal === undefined ? Number(text) : parseInt(octal, 8)
  const isNumber = octal !== undefined || /^(?:[1-9]\d*|0|0x[\da-f]+|0b[01]+)$/i.test(text)
  return isNumber && mode <= MODE_MAX ? mode : undefined
}

/**
 * Resolves `--secret` and `--config`, or their `-add` forms for an update.
 * @throws CommandError
 */
export async function resolveSecretAndConfigFlags(
  api: SwarmApi,
  args: Arguments,
  suffix: '' | '-add' = '',
): Promise<SecretAndConfigReferences> {
  const requested = (kind: Kind): readonly UnresolvedReference[] => {
    return args.list(`${kind}${suffix}`).map((text) => parseSecretOrConfigFlag(text, kind))
  }
  const [secrets, configs] = [requested('secret'), requested('config')]
  const secretIds = await lookUpIds(api, 'secret', secrets)
  const configIds = await lookUpIds(api, 'config', configs)
  return {
    secrets: secrets.map(({ name, target }) => {
      return { File: target, SecretID: secretIds.get(name) ?? '', SecretName: name }
    }),
    configs: configs.map(({ name, target }) => {
      return { File: target, ConfigID: configIds.get(name) ?? '', ConfigName: name }
    }),
  }
}

/**
 * Maps names to IDs.
 * @throws CommandError if a name does not exist
 */
async function lookUpIds(
  api: SwarmApi,
  kind: Kind,
  requested: readonly UnresolvedReference[],
): Promise<ReadonlyMap<string, string>> {
  if (requested.length === 0) return new Map()
  const names = [...new Set(requested.map(({ name }) => name))]
  const found = await api.secretsOrConfigs(`${kind}s`, filterQuery({ names }))
  const ids = new Map(found.map(({ ID, Spec }) => [Spec.Name, ID]))
  const missing = names.find((name) => !ids.has(name))
  if (missing !== undefined) throw new CommandError(`${kind} not found: ${missing}`)
  return ids
}

/** Returns the `Secrets` and `Configs` fields of a container spec, omitting empty ones. */
export function secretAndConfigFields({
  secrets,
  configs,
}: SecretAndConfigReferences): Partial<ContainerSpec> {
  return {
    ...(secrets.length === 0 ? {} : { Secrets: secrets }),
    ...(configs.length === 0 ? {} : { Configs: configs }),
  }
}

/**
 * Applies an update to the secrets and configs. An added secret or config replaces an existing one
 * with the same target path.
 */
export function updateSecretsAndConfigs(
  args: Arguments,
  { Secrets, Configs }: ContainerSpec,
  { secrets, configs }: SecretAndConfigReferences,
): Partial<ContainerSpec> {
  const [removedSecrets, removedConfigs] = [args.list('secret-rm'), args.list('config-rm')]
  return {
    ...(removedSecrets.length + secrets.length === 0
      ? {}
      : {
          Secrets: mergeReferences(Secrets, secrets, (item) =>
            removedSecrets.includes(item.SecretName),
          ),
        }),
    ...(removedConfigs.length + configs.length === 0
      ? {}
      : {
          Configs: mergeReferences(Configs, configs, (item) =>
            removedConfigs.includes(item.ConfigName),
          ),
        }),
  }
}

function mergeReferences<T extends { readonly File?: FileTarget }>(
  previous: readonly T[] | undefined,
  added: readonly T[],
  isRemoved: (item: T) => boolean,
): readonly T[] {
  const targets = new Set(added.map(({ File: file }) => file?.Name))
  const remaining = (previous ?? []).filter(
    (item) => !isRemoved(item) && !targets.has(item.File?.Name),
  )
  return [...remaining, ...added]
}
