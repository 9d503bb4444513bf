/**
 * Describes the programs that an executable carries. `scripts/carried-programs.ts` takes them from
 * Debian's packages, and embeds each file as an asset. The assets are not compressed, so that an
 * upgrade sends only the chunks that have changed.
 */
import { getAsset, getAssetKeys, getRawAsset, isSea } from 'node:sea'

/** The name of a file's asset is this prefix and its path. */
export const ASSET_PREFIX = 'carried/'
export const MANIFEST_ASSET = `${ASSET_PREFIX}manifest.json`

/** The field of the embedded package.json that tells other releases that there are programs. */
export const CARRIES_FIELD = 'carriesPrograms'

/** The carried programs use this dynamic linker and the libraries next to it, never the host's. */
export const LINKER_FILE = 'lib/ld.so'
export const LICENCES_FILE = 'LICENSES.txt'

export function commandFile(command: string): string {
  return `libexec/${command}`
}

export interface CarriedProgram {
  readonly version: string
  /** The SHA-256 hash of every file that its commands need, by its relative path. */
  readonly files: Readonly<Record<string, string>>
}

export interface Manifest {
  /** Changes whenever one of the files does. */
  readonly id: string
  /** The programs, by their names in `requirements/programs.ts`. */
  readonly programs: Readonly<Record<string, CarriedProgram>>
}

export interface CarriedFiles extends Manifest {
  read(path: string): Uint8Array
}

/** Returns undefined unless this is a single executable that carries programs. */
export function carriedFiles(): CarriedFiles | undefined {
  if (!isSea() || !getAssetKeys().includes(MANIFEST_ASSET)) return undefined
  const manifest = JSON.parse(getAsset(MANIFEST_ASSET, 'utf8')) as Manifest
  return { ...manifest, read: (path) => new Uint8Array(getRawAsset(ASSET_PREFIX + path)) }
}
