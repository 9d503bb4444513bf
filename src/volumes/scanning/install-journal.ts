/**
 * Installs the volumes of a copy together, atomically and durably. Writing the journal is the
 * commit: before it nothing has changed, and after it every step can be repeated until it succeeds.
 * The volumes cannot be used in between (`copy-state.ts`).
 */
import { existsSync } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { damagedFileError } from '../../base/damaged-file.ts'
import { at } from '../../base/assert.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { ignoreErrno } from '../../base/errors.ts'
import { readTextFile } from '../../base/json-file.ts'
import { tryParseJson } from '../../base/json.ts'
import {
  makeDirectoryDurably,
  removeDurably,
  renameDurably,
  syncFileSystems,
} from '../../host/files/durable-directory.ts'
import type { Volume, VolumeCopy } from '../../store/specs/local-volume.ts'
import type { CopyState, KeptVolume } from '../copy-state.ts'
import { saveIdentities, type IdentityEntry } from '../identity-file.ts'
import { applyPatches, type FilePatch } from './file-patches.ts'
import { applyChanges, type TreeChanges } from './tree-changes.ts'
import { treeFingerprint } from './tree-listing.ts'
import { discardTree } from '../../host/clean-ups.ts'

/** Makes release 0.4.0 refuse a journal that it would carry out only in part. */
const CHANGES_HEADER = 'changes\n'

export interface StagedCopy {
  readonly patches: readonly FilePatch[]
  /** Set if the volume stays in place, and needs more than patches. */
  readonly changes?: TreeChanges | undefined
}

export interface Installation extends StagedCopy {
  readonly name: string
  readonly copy: VolumeCopy
  /** Set if the volume is new or its labels have changed. */
  readonly record?: Pick<Volume, 'labels'> | undefined
  /** Set if the existing volume is kept under another name. */
  readonly kept?: KeptVolume | undefined
  /** The new content of the identity file. */
  readonly identities?: readonly IdentityEntry[]
}

/** Lists a volume that has just been installed, and returns its fingerprint. */
type ScanInstalled = (name: string) => Promise<string>

/** Returns the paths of a volume and of the parts of its new copy. */
export function stagingPaths(
  state: CopyState,
  name: string,
): Readonly<Record<'volume' | 'tree' | 'changes' | 'patches' | 'discarded', string>> {
  const incoming = state.path(name, 'incoming')
  return {
    volume: join(state.root, name),
    tree: join(incoming, 'tree'),
    changes: join(incoming, 'changes'),
    patches: join(incoming, 'patches'),
    discarded: join(incoming, 'discarded'),
  }
}

/** The trees and patches must be on disk, and the caller must hold the volumes exclusively. */
export async function install(
  state: CopyState,
  installations: readonly Installation[],
  scan: ScanInstalled,
): Promise<void> {
  await makeDirectoryDurably(state.journals, 0o700)
  const path = join(state.journals, `${at(installations, 0).name}.json`)
  const header = installations.some(({ changes }) => changes !== undefined) ? CHANGES_HEADER : ''
  try {
    await writeFileDurably(path, Buffer.from(header + JSON.stringify(installations)))
  } catch (error) {
    // The caller deletes the staged files, so the journal must not be replayed.
    await rm(path, { force: true })
    throw error
  }
  await finishAll(state, path, installations, scan)
}

export async function replayJournal(state: CopyState, path: string): Promise<void> {
  // Anything else is the temporary file of a journal that was never committed.
  if (!path.endsWith('.json')) return await rm(path)
  const text = ((await readTextFile(path)) ?? '').replace(CHANGES_HEADER, '')
  // The cast is safe because only this module writes the file.
  const installations = tryParseJson(text) as readonly Installation[] | undefined
  if (installations !== undefined) return await finishAll(state, path, installations)
  const names = [...new Set([basename(path, '.json'), ...(await state.incomingVolumes())])]
  const error = damagedFileError(path, remedy('it', names))
  await state.install(names, () => (existsSync(path) ? Promise.reject(error) : Promise.resolve()))
}

function remedy(journal: string, names: readonly string[]): string {
  return `delete ${journal}, then remove or restore the partly copied volumes: ${names.join(', ')}`
}

async function finishAll(
  state: CopyState,
  journal: string,
  installations: readonly Installation[],
  firstScan?: ScanInstalled,
): Promise<void> {
  const names = installations.map(({ name }) => name)
  let attempts = 0
  await state.install(names, async () => {
    // By a later attempt, the files may have been edited on the host.
    const scan = ++attempts === 1 ? firstScan : undefined
    for (const { name, patches } of installations) {
      const path = stagingPaths(state, name).patches
      if (!(await isTruncated(path, patches))) continue
      if (existsSync(journal)) throw damagedFileError(path, remedy(journal, names))
      return
    }
    for (const installation of installations)
      if (!(await isCleanedUp(state, installation))) await finish(state, installation, scan)
    // This comes first, so that the file system commits both removals together.
    for (const name of names) await discardTree(state, state.path(name, 'incoming'))
    await removeDurably(journal)
  })
}

/** The staged files are only removed when every volume has its new marker and identity. */
async function isCleanedUp(state: CopyState, installation: Installation): Promise<boolean> {
  const { name, copy, changes } = installation
  const paths = stagingPaths(state, name)
  if (existsSync(paths.patches) && (changes === undefined || existsSync(paths.changes)))
    return false
  return (await state.marker(name))?.copiedAt === copy.copiedAt
}

/** The missing part of a patch file would be written to the volume as zeros. */
async function isTruncated(path: string, patches: readonly FilePatch[]): Promise<boolean> {
  const stats = await stat(path).catch(ignoreErrno('ENOENT'))
  const expectedBytes = patches.reduce((sum, { patchBytes }) => sum + patchBytes, 0)
  return stats !== undefined && stats.size < expectedBytes
}

async function finish(
  state: CopyState,
  installation: Installation,
  scan: ScanInstalled | undefined,
): Promise<void> {
  const { name, copy, patches, changes, record, kept, identities = [] } = installation
  const paths = stagingPaths(state, name)
  if (kept !== undefined) await state.saveKept(kept)
  if (existsSync(paths.tree)) {
    const aside = kept === undefined ? paths.discarded : join(state.root, kept.name)
    if (existsSync(paths.volume) && !existsSync(aside)) await renameDurably(paths.volume, aside)
    await renameDurably(paths.tree, paths.volume)
  }
  if (kept !== undefined) await state.saveRecord(kept.name, kept.labels)
  if (record !== undefined) await state.saveRecord(name, record.labels)
  if (changes !== undefined) await applyChanges(state, paths, changes)
  if (patches.length > 0) await applyPatches(paths.volume, patches, paths.patches)
  if (changes !== undefined) await syncFileSystems([paths.volume])
  // Otherwise the next container would copy its image's files over the volume.
  await removeDurably(join(state.root, '.unfinished', name))
  await discardTree(state, paths.discarded)
  const fingerprint = await (scan?.(name) ?? treeFingerprint(paths.volume))
  await state.mark(name, { ...copy, fingerprint })
  await saveIdentities(state.path(name, 'identity'), identities)
}
