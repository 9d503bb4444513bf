/**
 * The directory into which carried programs are unpacked:
 *
 *   bin/crun           a link to ID/bin/crun, which exists only while the carried crun is in use
 *   ID/bin/crun        a script that starts libexec/crun with the carried linker and libraries
 *   ID/linker/crun     a link to lib/ld.so, which gives the process its usual name
 *   ID/libexec/crun    Debian's file, unchanged
 *   ID/lib/
 *
 * Each set of files has its own ID, so an upgrade leaves those of the previous release intact, and
 * a rollback only has to rename links. Only `bin` is on the search path. Its paths never change,
 * which matters to processes that outlive the daemon, such as conmon.
 */
import { existsSync, realpathSync, statSync } from 'node:fs'
import { readlink, rm, symlink } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { defined } from '../../base/assert.ts'
import { writeFileDurably } from '../../base/durable-file.ts'
import { SwarmError, ignoreErrno } from '../../base/errors.ts'
import { listDirectory, readTextFile } from '../../base/json-file.ts'
import { shellWord } from '../../base/wording.ts'
import { bytesAboveReserve } from '../disk-space.ts'
import { makeDirectoryDurably, renameDurably } from '../files/durable-directory.ts'
import { hashFile } from '../files/file-hash.ts'
import { nearestExisting } from '../files/nearest-existing.ts'
import type { HostProgram } from '../requirements/programs.ts'
import { LINKER_FILE, commandFile, type CarriedFiles } from './manifest.ts'
import { removeTree } from '../files/tree-removal.ts'

const LINKS = 'bin'
const MODE = 0o755

/** Returns the directory in which a node keeps its carried programs. */
export function programsPath(dataDirectory: string): string {
  return resolve(dataDirectory, 'programs')
}

/** Returns the part of a program directory that belongs on the search path. */
export function linksPath(path: string): string {
  return join(path, LINKS)
}

/** Returns a file of the set to which an unpacked tool belongs, by default the tool's own. */
export function unwrappedPath(tool: string, file = commandFile(basename(tool))): string {
  return join(realpathSync(tool), '../..', file)
}

export class ProgramDirectory {
  readonly path: string

  constructor(path: string) {
    this.path = path
  }

  /** Returns the ID of the set from which the program is used, if it is. */
  setInUse({ carried = [] }: HostProgram): string | undefined {
    const found = carried.map((command) => join(this.path, LINKS, command)).find(existsSync)
    return found && basename(join(realpathSync(found), '../..'))
  }

  /** Returns a string that changes when any of the program's files does, without reading them. */
  fingerprint(files: CarriedFiles, { name, carried = [] }: HostProgram): string {
    const set = join(this.path, files.id)
    const paths = [
      ...Object.keys(defined(files.programs[name], name).files).map((file) => join(set, file)),
      ...carried.flatMap((command) => [
        join(this.path, LINKS, command),
        join(set, 'linker', command),
      ]),
    ]
    return paths.map((path) => statSync(path, { throwIfNoEntry: false })?.ctimeMs).join()
  }

  /**
   * Puts the program from `files` into use, and writes only what is missing or damaged.
   * @throws STORAGE_FULL
   */
  async add(
    files: CarriedFiles,
    { name, carried = [] }: HostProgram,
    { mayUseReserve }: { readonly mayUseReserve: boolean },
  ): Promise<void> {
    const set = join(this.path, files.id)
    const missing = new Map<string, Uint8Array>()
    for (const [file, hash] of Object.entries(defined(files.programs[name], name).files)) {
      const path = join(set, file)
      const found = await hashFile(path).catch(ignoreErrno('ENOENT', 'EIO'))
      if (found !== hash) missing.set(path, files.read(file))
    }
    const sizeBytes = missing.values().reduce((sum, { length }) => sum + length, 0)
    if (!mayUseReserve && sizeBytes > Math.max(0, await bytesAboveReserve(nearestExisting(set)))) {
      throw new SwarmError('STORAGE_FULL', `${name}: only the disk's reserve is free`)
    }
    for (const [path, content] of missing) await write(path, content)
    for (const command of carried) {
      await link(join(set, 'linker', command), `../${LINKER_FILE}`)
      const [path, script] = [join(set, LINKS, command), startScript(set, command)]
      if ((await readTextFile(path)) !== script) await write(path, Buffer.from(script))
      await link(join(this.path, LINKS, command), `../${files.id}/${LINKS}/${command}`)
    }
  }

  /** Takes the program off the search path. Its running processes are not affected. */
  async remove({ carried = [] }: HostProgram): Promise<void> {
    for (const command of carried) await rm(join(this.path, LINKS, command), { force: true })
  }

  /**
   * Deletes the sets that no link leads to, except for this release's own. Call it before `add`, so
   * that the set of the previous release remains for a rollback.
   */
  async prune(ownId: string | undefined): Promise<void> {
    const kept = new Set([LINKS, ownId])
    for (const command of await listDirectory(join(this.path, LINKS))) {
      const [, id] = (await linkTarget(join(this.path, LINKS, command))).split('/')
      kept.add(id)
    }
    for (const name of await listDirectory(this.path)) {
      if (!kept.has(name)) await removeTree(join(this.path, name))
    }
  }
}

/** Unlike LD_LIBRARY_PATH, the option does not affect the programs that this one starts. */
function startScript(set: string, command: string): string {
  const words = [
    join(set, 'linker', command),
    '--library-path',
    join(set, dirname(LINKER_FILE)),
    '--argv0',
    command,
    join(set, commandFile(command)),
  ]
  return `#!/bin/sh\nexec ${words.map(shellWord).join(' ')} "$@"\n`
}

async function write(path: string, content: Uint8Array): Promise<void> {
  await makeDirectoryDurably(dirname(path), MODE)
  await writeFileDurably(path, content, MODE)
}

/** Creates or atomically replaces a symbolic link. A short target fits into the inode. */
async function link(path: string, target: string): Promise<void> {
  if ((await linkTarget(path)) === target) return
  const temporary = `${path}.new`
  await makeDirectoryDurably(dirname(path), MODE)
  await rm(temporary, { force: true })
  await symlink(target, temporary)
  await renameDurably(temporary, path)
}

async function linkTarget(path: string): Promise<string> {
  return (await readlink(path).catch(ignoreErrno('ENOENT', 'EINVAL'))) ?? ''
}
