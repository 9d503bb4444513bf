/** The runtimes that a node offers besides its built-in one, and the options that define them. */
import { isAbsolute } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { isRuntimeName } from '../../store/specs/run-options.ts'

export const CONTAINERD_SOCKET_DEFAULT = '/run/containerd/containerd.sock'

export const CDI_DIRECTORIES_DEFAULT: readonly string[] = ['/etc/cdi', '/var/run/cdi']

/** The shim of the runtime named `containerd`. */
export const RUNC_SHIM = 'io.containerd.runc.v2'

/** A program with the command line of runc. */
export interface OciDefinition {
  readonly kind: 'oci'
  readonly name: string
  /** An absolute path, or a name to look up. */
  readonly program: string
  /** Options that precede the subcommand. */
  readonly args: readonly string[]
}

export interface ContainerdDefinition {
  readonly kind: 'containerd'
  readonly name: string
  /** Path of containerd's socket. */
  readonly address: string
  /** For example, `io.containerd.kata.v2`. */
  readonly shim: string
}

/** Definitions are stored in task directories, so their fields must stay compatible. */
export type RuntimeDefinition =
  | OciDefinition
  | ContainerdDefinition
  | { readonly kind: 'wasm'; readonly name: string }

/** Every node that can run containers offers this runtime. */
export const WASM: RuntimeDefinition = { kind: 'wasm', name: 'wasm' }

/** The names that the built-in runtime may have. */
const BUILTIN_NAMES: readonly string[] = ['crun', 'runc', 'process']

/** @limit nodes Added runtimes of a node. */
const MAXIMUM_RUNTIMES = 16

export interface RuntimeOptions {
  readonly added: readonly RuntimeDefinition[]
  /** The runtime of tasks that name none. Defaults to the built-in one. */
  readonly defaultName?: string | undefined
  /** Set if tasks run in a user namespace by default: `default` or `USER[:GROUP]`. */
  readonly remap?: string | undefined
  /** Replaces {@link CDI_DIRECTORIES_DEFAULT}. */
  readonly cdiDirectories?: readonly string[]
}

interface RuntimeFlags {
  /** Values of `--add-runtime`. */
  readonly added: readonly string[]
  readonly defaultName: string | undefined
  /** Value of `--containerd`. */
  readonly address: string | undefined
  /** Value of `--userns-remap`. */
  readonly remap?: string | undefined
  /** Values of `--cdi-spec-dir`. */
  readonly cdiDirectories?: readonly string[]
}

/** @throws INVALID_ARGUMENT */
export function parseRuntimeFlags(flags: RuntimeFlags): RuntimeOptions {
  const { added, defaultName, address } = flags
  if (address !== undefined && !isAbsolute(address)) {
    throw invalid('containerd', address, 'expected the absolute path of a socket')
  }
  const socket = address ?? CONTAINERD_SOCKET_DEFAULT
  const definitions = added.map((text) => parseDefinition(text, socket))
  const has = (name: string): boolean => definitions.some((other) => other.name === name)
  if ((address !== undefined || defaultName === 'containerd') && !has('containerd')) {
    definitions.push(parseDefinition('containerd', socket))
  }
  for (const [index, { name }] of definitions.entries()) {
    if (definitions.findIndex((other) => other.name === name) !== index) {
      throw invalid('add-runtime', name, 'this name is used twice')
    }
    if (index === MAXIMUM_RUNTIMES) {
      throw invalid('add-runtime', name, `a node can have at most ${MAXIMUM_RUNTIMES} runtimes`)
    }
  }
  if (defaultName !== undefined && !has(defaultName) && !BUILTIN_NAMES.includes(defaultName)) {
    const advice = `register it with --add-runtime ${defaultName}=PROGRAM`
    const reason = defaultName === WASM.name ? 'it runs only WebAssembly images' : advice
    throw invalid('default-runtime', defaultName, reason)
  }
  return {
    added: definitions,
    defaultName,
    remap: parseRemap(flags.remap),
    ...parseCdiDirectories(flags),
  }
}

function parseCdiDirectories({ cdiDirectories = [] }: RuntimeFlags): Partial<RuntimeOptions> {
  const relative = cdiDirectories.find((path) => !isAbsolute(path))
  if (relative !== undefined) throw invalid('cdi-spec-dir', relative, 'expected an absolute path')
  return cdiDirectories.length === 0 ? {} : { cdiDirectories }
}

/** As in dockerd, an empty value turns remapping off. */
function parseRemap(text = ''): string | undefined {
  const setting = text.trim()
  if (/^(?:[^\s:]+(?::[^\s:]+)?)?$/.test(setting)) return setting || undefined
  throw invalid('userns-remap', text, 'expected "default", USER or USER:GROUP')
}

/** Parses `NAME`, `NAME=PROGRAM [OPTION…]` or `NAME=SHIM`. */
function parseDefinition(text: string, address: string): RuntimeDefinition {
  const [, name = '', value] = /^\s*([^=]*?)\s*(?:=(.*))?$/s.exec(text) ?? []
  if (!isRuntimeName(name)) {
    throw invalid('add-runtime', text, 'expected NAME=PROGRAM, with a name in lower case')
  }
  if (name === WASM.name) throw invalid('add-runtime', text, 'every node already offers "wasm"')
  const implied = name === 'containerd' ? RUNC_SHIM : name
  const [program = '', ...args] = (value ?? implied).trim().split(/\s+/)
  if (/^io\.containerd\.[\w-]+\.v\d+$/.test(program)) {
    if (args.length > 0) throw invalid('add-runtime', text, 'a containerd shim takes no options')
    return { kind: 'containerd', name, address, shim: program }
  }
  if (program === '' || (program.includes('/') && !isAbsolute(program))) {
    const expected = "a program's name or absolute path, or a shim such as io.containerd.kata.v2"
    throw invalid('add-runtime', text, `expected ${expected} after "="`)
  }
  return { kind: 'oci', name, program, args }
}

function invalid(flag: string, value: string, reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `--${flag} ${JSON.stringify(value)}: ${reason}`)
}

/**
 * Checks the options that depend on the host's files, so that a mistake stops the daemon instead of
 * leaving it running without tasks.
 * @throws INVALID_ARGUMENT
 */
export async function checkRuntimeOptions(options: RuntimeOptions | undefined): Promise<void> {
  if (options?.remap === undefined) return
  const { findIdMapping } = await import('../userns/subordinate-ids.ts')
  await findIdMapping(options.remap)
}
