/**
 * Small JSON files that are replaced atomically, by writing a temporary file and renaming it. There
 * is no fsync, because everything stored this way can be rebuilt from the replicated store, and
 * syncing wears out flash storage. A file left incomplete by a power cut is treated as missing.
 */
import { readFile, readdir, rename, writeFile } from 'node:fs/promises'
import { ignoreErrno } from './errors.ts'
import { tryParseJson } from './json.ts'

/** Replaces `path` with `value`. The caller must serialise writes to the same file. */
export async function writeJsonFile(path: string, value: unknown): Promise<void> {
  const temporary = `${path}.tmp`
  await writeFile(temporary, JSON.stringify(value), { mode: 0o600 })
  await rename(temporary, path)
}

/** Returns the parsed content, or undefined if the file is missing or is not valid JSON. */
export async function readJsonFile(path: string): Promise<unknown> {
  const text = await readTextFile(path)
  return text === undefined ? undefined : tryParseJson(text)
}

/** Returns the content of a text file, or undefined if it does not exist. */
export async function readTextFile(path: string): Promise<string | undefined> {
  return await readFile(path, 'utf8').catch(ignoreErrno('ENOENT', 'ENOTDIR', 'ESRCH'))
}

/** Returns the names in a directory, or none if it does not exist. */
export async function listDirectory(path: string): Promise<string[]> {
  return (await readdir(path).catch(ignoreErrno('ENOENT'))) ?? []
}
