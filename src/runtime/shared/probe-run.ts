/**
 * Tests an executor by running a task whose image contains one program, which must exit with 7. The
 * program is a few machine instructions that are generated here, so the test needs no shell, no
 * libraries and no mounts (which some executors do not support). If the daemon is killed during a
 * probe, the next probe removes the leftovers.
 */
import { mkdir, rmdir, writeFile } from 'node:fs/promises'
import { endianness } from 'node:os'
import { join } from 'node:path'
import { SwarmError, errorText, ignoreErrno } from '../../base/errors.ts'
import { newIdentifier } from '../../base/identifiers.ts'
import type { Random } from '../../base/random.ts'
import type { Task } from '../../store/tables/tasks.ts'
import type { Executor, TaskLifecycle, TaskPlan } from '../executor.ts'
import { listDirectory } from '../../base/json-file.ts'
import { isDiskFull } from '../../host/disk-space.ts'
import { tryCreateMemoryDirectory } from '../../host/files/memory-directory.ts'
import { removeTree } from '../../host/files/tree-removal.ts'
import { cleanUp, type CleanUpComponents } from '../../host/clean-ups.ts'

const PROBE_EXIT_CODE = 7
const PROBE_TIMEOUT_MS = 30_000

/** `exit_group(7)` in machine code, with the ELF machine number, for each architecture. */
const EXIT_PROGRAMS: Readonly<Record<string, { readonly machine: number; readonly code: string }>> =
  {
    // mov edi, 7; mov eax, 231; syscall
    x64: { machine: 62, code: 'bf07000000b8e70000000f05' },
    // mov x0, #7; mov x8, #94; svc #0
    arm64: { machine: 183, code: 'e00080d2c80b80d2010000d4' },
  }

type ProbedExecutor = Pick<TaskLifecycle, 'prepare' | 'start' | 'wait' | 'remove'> &
  Pick<Executor, 'enforcedLimits'>

/**
 * Runs the test container to completion. `program` must exit with 7, and defaults to a native one.
 * @throws RUNTIME_FAILED if it does not behave as expected
 */
export async function runProbe(
  executor: ProbedExecutor,
  components: { readonly random: Random } & CleanUpComponents,
  dataDirectory: string,
  program?: Uint8Array,
): Promise<void> {
  await removeProbes(executor, dataDirectory, components)
  // A full disk must not make a working runtime look broken.
  const memory = isDiskFull(dataDirectory) ? await tryCreateMemoryDirectory() : undefined
  const parent = memory ?? dataDirectory
  const id = newIdentifier(components.random)
  const probeDirectory = join(parent, 'probe', id)
  const directory = join(probeDirectory, id)
  const layer = join(probeDirectory, 'layer')
  const signal = AbortSignal.timeout(PROBE_TIMEOUT_MS)
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    for (const name of ['dev', 'proc', 'sys', 'etc']) {
      await mkdir(join(layer, name), { recursive: true })
    }
    await writeFile(join(layer, 'probe'), program ?? buildExitProgram(process.arch), {
      mode: 0o755,
    })
    const plan = probePlan(probeTask(id, executor), directory, layer)
    await executor.prepare(plan, { signal })
    await executor.start(plan)
    const { exitCode } = await executor.wait(directory, { signal })
    if (exitCode !== PROBE_EXIT_CODE) {
      throw new SwarmError('RUNTIME_FAILED', `the test container exited with code ${exitCode}`)
    }
  } finally {
    await executor.remove(directory)
    await removeTree(memory ?? probeDirectory)
    await removeProbes(executor, dataDirectory, components)
  }
}

/** Formats a probe failure as a single line, without the test container's ID. */
export function formatProbeError(error: unknown): string {
  const lines = errorText(error).split('\n')
  const trimmed = lines.map((line) => line.trim()).filter((line) => line !== '')
  return trimmed.join('; ').replaceAll(/\b(?:process|container) [0-9a-z]{25}: /g, '')
}

/** Removes the test containers that an interrupted probe left in `dataDirectory`. */
export async function removeProbes(
  executor: Pick<TaskLifecycle, 'remove'>,
  dataDirectory: string,
  components: CleanUpComponents = {},
): Promise<void> {
  const probesDirectory = join(dataDirectory, 'probe')
  for (const id of await listDirectory(probesDirectory)) {
    await cleanUp(components, join(probesDirectory, id), async () => {
      await executor.remove(join(probesDirectory, id, id))
      await removeTree(join(probesDirectory, id))
    })
  }
  await rmdir(probesDirectory).catch(ignoreErrno('ENOENT', 'ENOTEMPTY'))
}

/**
 * Builds a static executable that exits immediately.
 * @throws UNIMPLEMENTED for an unsupported architecture
 */
function buildExitProgram(architecture: string): Buffer {
  const program = EXIT_PROGRAMS[architecture]
  if (program === undefined || endianness() !== 'LE') {
    throw new SwarmError(
      'UNIMPLEMENTED',
      `no test program is available for the architecture ${architecture}`,
    )
  }
  const code = Buffer.from(program.code, 'hex')
  const [headerBytes, segmentBytes, address] = [64, 56, 0x40_0000n]
  const file = Buffer.alloc(headerBytes + segmentBytes)
  // The ELF header: 64 bits, little-endian, version 1; an executable with one segment.
  file.write('\u007FELF\u0002\u0001\u0001', 'latin1')
  file.writeUInt16LE(2, 16)
  file.writeUInt16LE(program.machine, 18)
  file.writeUInt32LE(1, 20)
  file.writeBigUInt64LE(address + BigInt(file.length), 24)
  file.writeBigUInt64LE(BigInt(headerBytes), 32)
  for (const [offset, value] of [headerBytes, segmentBytes, 1].entries()) {
    file.writeUInt16LE(value, 52 + 2 * offset)
  }
  // The segment: the whole file, readable and executable.
  const sizeBytes = BigInt(file.length + code.length)
  file.writeUInt32LE(1, headerBytes)
  file.writeUInt32LE(5, headerBytes + 4)
  const fields = [0n, address, address, sizeBytes, sizeBytes, 0x1000n]
  for (const [index, value] of fields.entries()) {
    file.writeBigUInt64LE(value, headerBytes + 8 + 8 * index)
  }
  return Buffer.concat([file, code])
}

function probePlan(task: Task, directory: string, layer: string): TaskPlan {
  return {
    task,
    image: {
      digest: '',
      layerDirectories: [layer],
      config: {
        entrypoint: ['/probe'],
        command: [],
        env: [],
        workingDirectory: '/',
        user: '',
        labels: {},
        volumes: [],
        exposedPorts: [],
      },
    },
    directory,
    hostname: 'probe',
    env: [],
  }
}

function probeTask(id: string, { enforcedLimits }: ProbedExecutor): Task {
  return {
    id,
    meta: { version: 0, createdVersion: 0, createdAt: '', updatedAt: '' },
    serviceId: '',
    slot: 1,
    nodeId: '',
    spec: {
      ContainerSpec: { Image: 'probe' },
      ...(enforcedLimits?.has('pids') === false ? {} : { Resources: { Limits: { Pids: 64 } } }),
    },
    specVersion: 0,
    serviceName: 'probe',
    desiredState: 'running',
    status: { state: 'assigned', timestamp: '', message: '' },
    ports: [],
    attempt: 0,
  }
}
