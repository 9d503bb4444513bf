/**
 * Reads the files that ship with the program: the package manifest and the native binaries. They
 * come from the checkout or package, or are assets of the single executable
 * (`scripts/executable.ts`).
 */
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { constants, machine, tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { getAsset, getRawAsset, isSea } from 'node:sea'

/** The output of `scripts/build-native.sh`, relative to the package root. */
export const ADDON_PATH = `./build/native/netlink-${machine()}.node`

/** A file next to the bundle of an npm package that was not built on Linux. */
export const CLIENT_MARKER = 'client-only'

/** Caches the addons of the single executable. In a checkout or package, `require` does that. */
const loadedAddons = new Map<string, unknown>()

/** Returns the version in the package manifest. */
export function packageVersion(): string {
  const text = isSea()
    ? getAsset('package.json', 'utf8')
    : readFileSync(packagePath('package.json'), 'utf8')
  return (JSON.parse(text) as { readonly version: string }).version
}

/** Whether this is an npm package that was built without the daemon's native parts. */
export function isClientPackage(): boolean {
  return !isSea() && existsSync(join(import.meta.dirname, CLIENT_MARKER))
}

/**
 * Loads a native addon. Later calls return the same instance.
 * @param path relative to the package root, such as `./build/native/x.node`
 * @throws if the addon is missing or was built for another architecture
 */
export function loadAddon(path: string): unknown {
  if (!isSea()) return createRequire(packagePath('package.json'))(path)
  const addon = loadedAddons.get(path) ?? loadAsset(basename(path))
  loadedAddons.set(path, addon)
  return addon
}

function loadAsset(name: string): unknown {
  const bytes = new Uint8Array(getRawAsset(name))
  try {
    return loadBytes(bytes, name, '/dev/shm')
  } catch {
    // `/dev/shm` is missing, not writable, or mounted `noexec`.
    return loadBytes(bytes, name, tmpdir())
  }
}

/**
 * Reads a bundled program, so that the caller can write it to an executable location.
 * @param path as for {@link loadAddon}
 * @throws if the program is missing
 */
export function programBytes(path: string): Uint8Array {
  if (isSea()) return new Uint8Array(getRawAsset(basename(path)))
  return readFileSync(packagePath(path))
}

/** Returns the path of a file in the checkout or the npm package. */
export function packagePath(path: string): string {
  return join(import.meta.dirname, '../..', path)
}

/**
 * Loads an addon from memory. The dynamic linker needs a file, so this writes a temporary one and
 * deletes it as soon as it is loaded.
 */
function loadBytes(bytes: Uint8Array, name: string, parent: string): unknown {
  const directory = mkdtempSync(join(parent, 'skein-'))
  try {
    const file = join(directory, name)
    writeFileSync(file, bytes, { mode: 0o700 })
    const loaded = { exports: {} }
    process.dlopen(loaded, file, constants.dlopen.RTLD_NOW)
    return loaded.exports
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}
