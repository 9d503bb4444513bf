/**
 * Implements `--init`, an init process for containers whose program does not reap orphans or handle
 * signals. The binary is statically linked, so it works in any image. The host's is preferred, and
 * otherwise the task gets a copy of the keeper, which can act as one (`native/keeper/init.c`).
 */
import { chmod, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { SwarmError } from '../../base/errors.ts'
import { keeperProgram } from '../../host/keeper/keeper-launch.ts'
import { findFile, installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'
import type { OciMount } from '../shared/mounts.ts'
import { relabel } from './security/selinux.ts'

/** The path of the init binary in a container. */
export const INIT_PATH = '/sbin/docker-init'

/** The type of the ELF program header that names a dynamic linker. */
const PT_INTERP = 3

/**
 * Returns a mount that puts an init binary at the same path as Docker does. `label` is the
 * SELinux label of the container's files. `needsOwn` is for a container in a task's PID namespace,
 * where other init programs would leave their orphans to the task.
 * @throws RUNTIME_FAILED if there is none
 */
export async function initMount(
  taskDirectory: string,
  label?: string,
  needsOwn = false,
): Promise<OciMount> {
  const candidates = needsOwn ? [] : PROGRAMS.init.files
  const installed = candidates.map(findFile).find((path) => path !== undefined)
  // SELinux may not let a container start with a program of the host, so it gets a labelled copy.
  const isShared = installed !== undefined && label === undefined
  const source = isShared ? installed : join(taskDirectory, 'init')
  if (!isShared) {
    await writeFile(source, installed === undefined ? ownInit() : await readFile(installed))
    await chmod(source, 0o755)
  }
  if (label !== undefined) await relabel(label, [source])
  return { destination: INIT_PATH, type: 'bind', source, options: ['bind', 'ro', 'rprivate'] }
}

function ownInit(): Buffer {
  let program: Buffer
  try {
    program = Buffer.from(keeperProgram())
  } catch (cause) {
    throw noInitError(cause)
  }
  if (!isStatic(program)) throw noInitError()
  return program
}

/** Reads the program headers of a 64-bit little-endian executable. Source: elf(5). */
function isStatic(elf: Buffer): boolean {
  const start = Number(elf.readBigUInt64LE(32))
  const [size, length] = [elf.readUInt16LE(54), elf.readUInt16LE(56)]
  const types = Array.from({ length }, (_, index) => elf.readUInt32LE(start + index * size))
  return !types.includes(PT_INTERP)
}

function noInitError(cause?: unknown): SwarmError {
  const message = `this node has no program for --init; run "${installCommandFor(PROGRAMS.init)}"`
  return new SwarmError('RUNTIME_FAILED', message, { cause })
}
