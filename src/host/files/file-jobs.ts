/** The addon's jobs for many files of one directory. `native/files.c` describes their formats. */
import { optionalAddon } from '../addon.ts'
import { pooledCalls } from './file-calls.ts'
import type { Directory } from './rooted-files.ts'

type FileJob = (descriptor: number, option: number, input: Uint8Array) => Promise<Buffer>

export type FileJobs = Readonly<Record<'listNames' | 'inspectFiles' | 'createFiles', FileJob>>

/** Returns undefined without the addon, or if the directory does not use `pooledCalls`. */
export function fileJobs(directory: Directory): FileJobs | undefined {
  return directory.calls === pooledCalls ? optionalAddon<FileJobs>() : undefined
}

/** Encodes byte strings as a list of names. */
export function encodeNames(names: readonly string[]): Buffer {
  return Buffer.from(names.map((name) => `${name}\0`).join(''), 'latin1')
}
