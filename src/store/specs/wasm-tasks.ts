/**
 * Which images go with which runtime. An image never selects the runtime `wasm` by itself, because
 * it could then avoid the sandbox that a node uses by default.
 */
import { invalidArgument } from '../../base/errors.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'
import { ORDINARY_RUNTIMES, RUNTIME_LABEL } from './run-options.ts'
import type { TaskSpec } from './spec.ts'

export const WASM_RUNTIME = 'wasm'

/** Any other runtime that an operator has added may be able to run WebAssembly. */
const NATIVE_RUNTIMES: readonly string[] = [...ORDINARY_RUNTIMES, 'process', 'containerd']

const SELECTORS = {
  service: `the service label ${RUNTIME_LABEL}=${WASM_RUNTIME}`,
  container: `--runtime ${WASM_RUNTIME}`,
} as const

export const NO_SOCKETS = 'WebAssembly modules cannot open sockets'

export function usesWasm({ RunOptions: options }: Pick<TaskSpec, 'RunOptions'>): boolean {
  return options?.runtime === WASM_RUNTIME
}

/** Returns the platforms of a service's image. The list is empty if they are not known. */
export function platformsOf(spec: TaskSpec): NonNullable<TaskSpec['ImagePlatforms']> {
  return spec.Placement?.Platforms ?? spec.ImagePlatforms ?? []
}

/** Whether the service would run a WebAssembly variant of its image. */
export function selectsWasmImage(spec: TaskSpec): boolean {
  const kinds = platformsOf(spec).map(({ Architecture }) => isWasmArchitecture(Architecture))
  return kinds.includes(true) && (usesWasm(spec) || !kinds.includes(false))
}

/** @throws INVALID_ARGUMENT if the spec's runtime cannot run this kind of image */
export function assertRuntimeSuits(
  spec: TaskSpec,
  { isWasm = false }: { readonly isWasm?: boolean },
  subject: keyof typeof SELECTORS,
): void {
  const runtime = spec.RunOptions?.runtime
  const image = `image ${spec.ContainerSpec.Image.replace(/@.*/, '')}`
  if (isWasm && (runtime === undefined || NATIVE_RUNTIMES.includes(runtime))) {
    throw invalidArgument(`${image} is a WebAssembly image; run it with ${SELECTORS[subject]}`)
  }
  if (!isWasm && usesWasm(spec)) {
    const advice = `remove ${SELECTORS[subject]}, or use an image for the platform wasi/wasm`
    throw invalidArgument(`${image} is not a WebAssembly image; ${advice}`)
  }
}
