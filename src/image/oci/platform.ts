/**
 * Parses platforms and selects the best manifest from an index.
 *
 * Invariants: an empty operating system never matches, and `unknown/unknown` (used by attestations)
 * is not an image. Source: containerd/platforms, `database.go` (normalisation) and `compare.go`
 * (compatible platforms in order of preference).
 */
import { invalidArgument } from '../../base/errors.ts'
import { isWasmArchitecture } from '../../formats/wasm-platform.ts'

/** The platform that an image is built for. */
export interface Platform {
  readonly os: string
  readonly architecture: string
  readonly variant?: string
}

/** A platform as written in a document, before normalisation. */
export interface RawPlatform {
  readonly os: string
  readonly architecture: string
  readonly variant?: string | undefined
}

/** Selects the WebAssembly variant of an image, under any of its names. */
export const WASM_PLATFORM: Platform = { os: 'wasip1', architecture: 'wasm' }

const ARCHITECTURES: Readonly<Record<string, string>> = {
  x86_64: 'amd64',
  'x86-64': 'amd64',
  x64: 'amd64',
  aarch64: 'arm64',
  armhf: 'arm',
  armel: 'arm',
  i386: '386',
  i486: '386',
  i586: '386',
  i686: '386',
  ia32: '386',
}

/** Normalises a platform: `x86_64` → `amd64`, `aarch64` → `arm64`, `armhf` → `arm/v7`. */
export function normalisePlatform(platform: RawPlatform): Platform {
  const name = platform.architecture.toLowerCase()
  const architecture = ARCHITECTURES[name] ?? name
  const variant = normaliseVariant(name, architecture, platform.variant?.toLowerCase() ?? '')
  const os = platform.os.toLowerCase() === 'macos' ? 'darwin' : platform.os.toLowerCase()
  return { os, architecture, ...(variant !== '' && { variant }) }
}

function normaliseVariant(name: string, architecture: string, rawVariant: string): string {
  const variant = /^[0-9]/.test(rawVariant) ? `v${rawVariant}` : rawVariant
  if (name === 'armel') return variant === '' ? 'v6' : variant
  if (architecture === 'arm') return variant === '' ? 'v7' : variant
  if (architecture === 'arm64') return variant === '' ? 'v8' : variant
  if (architecture === 'amd64') return variant === 'v1' ? '' : variant
  return variant
}

/** The architectures that may be given without an operating system, after normalisation. */
const KNOWN_ARCHITECTURE =
  /^(386|amd64|arm|arm64|loong64|mips(64)?(le)?|ppc64(le)?|riscv64|s390x|wasm)$/
/** The operating systems that may be given without an architecture. */
const KNOWN_OS = /^(linux|windows|darwin|macos|freebsd)$/i

/**
 * Parses a platform such as `linux/arm64/v8`. An architecture alone means Linux, and an operating
 * system alone means this machine's architecture.
 * @throws INVALID_ARGUMENT
 */
export function parsePlatform(text: string): Platform {
  const [, os = '', architecture = '', variant] =
    /^(\w+)\/([\w-]+)(?:\/([\w.]+))?$/.exec(text) ?? []
  if (os !== '') return normalisePlatform({ os, architecture, variant })
  if (KNOWN_OS.test(text)) return normalisePlatform({ ...hostPlatform(), os: text })
  const onLinux = normalisePlatform({ os: 'linux', architecture: text })
  if (KNOWN_ARCHITECTURE.test(onLinux.architecture)) return onLinux
  throw invalidArgument(`platform "${text}": expected a form such as linux/arm64/v8`)
}

/** Whether the platform belongs to an image. Attestations use `unknown/unknown`. */
export function isImagePlatform(platform: RawPlatform): boolean {
  return platform.os !== '' && platform.os !== 'unknown' && platform.architecture !== 'unknown'
}

/**
 * Returns the platform of this machine's containers, which is Linux even for a client on macOS. On
 * 32-bit ARM, the variant comes from `process.config`.
 */
export function hostPlatform(): Platform {
  const variables: object = process.config.variables
  const version = 'arm_version' in variables ? variables.arm_version : undefined
  const variant = process.arch === 'arm' && typeof version === 'string' ? version : ''
  return normalisePlatform({ os: 'linux', architecture: process.arch, variant })
}

/** Returns the platforms that `host` can run, in order of preference. */
function compatiblePlatforms(host: Platform): readonly Platform[] {
  const { os, architecture } = host
  const armVariants = (newest: number): Platform[] =>
    [8, 7, 6, 5]
      .filter((version) => version <= newest)
      .map((version) => ({ os, architecture: 'arm', variant: `v${version}` }))
  if (isWasmArchitecture(architecture)) {
    // A component (wasip2) cannot be run, but the runtime can explain that better.
    const others = ['wasip1', 'wasi', 'wasip2'].flatMap((system) =>
      ['wasm', 'wasm32'].map((name) => ({ os: system, architecture: name })),
    )
    return [host, ...others]
  }
  if (architecture === 'arm64')
    return [host, { os, architecture, variant: 'v8' }, ...armVariants(8)]
  if (architecture === 'amd64') {
    const levels = ['v4', 'v3', 'v2'].filter((variant) => variant <= (host.variant ?? ''))
    const older = levels.map((variant) => ({ os, architecture, variant }))
    return [...older, { os, architecture }, { os, architecture: '386' }]
  }
  if (architecture === 'arm') return armVariants(Number(host.variant?.slice(1) ?? 7))
  return [host]
}

/**
 * Returns the candidate that suits `host` best, or undefined if the host cannot run any of them.
 */
export function choosePlatform<T extends { readonly platform: RawPlatform }>(
  candidates: readonly T[],
  host: Platform,
): T | undefined {
  for (const preferred of compatiblePlatforms(host)) {
    const match = candidates.find(({ platform }) => {
      const offered = normalisePlatform(platform)
      return (
        offered.os === preferred.os &&
        offered.architecture === preferred.architecture &&
        (offered.variant ?? '') === (preferred.variant ?? '')
      )
    })
    if (match !== undefined) return match
  }
  return undefined
}

/** Returns the platform to select from an index. One with only WebAssembly suits every host. */
export function targetPlatform(offered: readonly RawPlatform[], host: Platform): Platform {
  const isPortable = offered.every(({ architecture }) => isWasmArchitecture(architecture))
  return isPortable && !isWasmArchitecture(host.architecture) ? WASM_PLATFORM : host
}

/** Formats a platform as `linux/arm64/v8`. */
export function formatPlatform(platform: Platform): string {
  const { os, architecture, variant } = platform
  return variant === undefined ? `${os}/${architecture}` : `${os}/${architecture}/${variant}`
}
