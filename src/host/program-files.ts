/**
 * What belongs to the program besides its code: the manifest and native addons. They are files of
 * the checkout or package, or parts of the single executable (`scripts/executable.ts`).
 */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { constants, machine, tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { getAsset, getRawAsset, isSea } from 'node:sea'

/** Where `scripts/build-native.sh` puts the addon, as seen from the package's root. */
export const ADDON_PATH = `./build/native/netlink-${machine()}.node`

/** Addons of the executable; `require` keeps those of a checkout or package. */
const loadedAddons = new Map<string, unknown>()

/** `0.1.0`, from the package's manifest. */
export function packageVersion(): string {
  const text = isSea()
    ? getAsset('package.json', 'utf8')
    : readFileSync(new URL('../../package.json', import.meta.url), 'utf8')
  return (JSON.parse(text) as { readonly version: string }).version
}

/**
 * Loads a native addon; a second call gives the same one.
 * @param path from the package's root, as `./build/native/x.node`; the executable knows its name
 * @throws when it is missing or made for another machine
 */
export function loadAddon(path: string): unknown {
  if (!isSea()) return createRequire(new URL('../../package.json', import.meta.url))(path)
  const addon = loadedAddons.get(path) ?? loadAsset(basename(path))
  loadedAddons.set(path, addon)
  return addon
}

function loadAsset(name: string): unknown {
  const bytes = new Uint8Array(getRawAsset(name))
  try {
    return loadBytes(bytes, name, '/dev/shm')
  } catch {
    // Not there, not for this user, or mounted `noexec`.
    return loadBytes(bytes, name, tmpdir())
  }
}

/**
 * A program of ours, to be written where it can be run.
 * @param path as {@link loadAddon} takes it. @throws when it is missing
 */
export function programBytes(path: string): Uint8Array {
  if (isSea()) return new Uint8Array(getRawAsset(basename(path)))
  return readFileSync(new URL(`../../${path}`, import.meta.url))
}

/** The linker wants a file; once it is loaded, the file is needed no more. */
function loadBytes(bytes: Uint8Array, name: string, place: string): unknown {
  const directory = mkdtempSync(join(place, 'skein-'))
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
