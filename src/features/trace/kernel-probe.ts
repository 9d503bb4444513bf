/** Runs the programs of `native/bpf/trace.c` in the kernel. Each trace has a probe of its own. */
import { closeSync, existsSync, openSync } from 'node:fs'
import { inflateSync } from 'node:zlib'
import type { TraceEvent } from './api-types.ts'
import type { Clock } from '../../base/clock.ts'
import { preconditionError } from '../../base/errors.ts'
import { BPF_OBJECT } from './bpf-object.ts'
import { TASK_ID_BYTES, decodeRecord } from './kernel-records.ts'
import { BpfObject } from './libbpf.ts'

/** Maximum number of events per read. The rest stay in the kernel's buffer until that is full. */
export const READ_EVENTS_MAX = 500

/** Where the cgroup v2 tree is mounted on unified and on hybrid hosts. */
const CGROUP2_ROOTS = ['/sys/fs/cgroup', '/sys/fs/cgroup/unified']

const TRACEPOINTS = ['sched_process_exec', 'signal_generate', 'mark_victim']

export class KernelProbe implements Disposable {
  readonly #object: BpfObject
  readonly #clock: Clock
  readonly #takeRecords: () => readonly Buffer[]
  #reportedLost = 0n

  private constructor(object: BpfObject, clock: Clock) {
    this.#object = object
    this.#clock = clock
    this.#takeRecords = object.openRing('records', READ_EVENTS_MAX)
  }

  /** @throws FAILED_PRECONDITION with the reason and the remedy, separated by a semicolon */
  static async attach(clock: Clock): Promise<KernelProbe> {
    using descriptors = new DisposableStack()
    const cgroupFd = descriptors.adopt(openSync(checkHost(), 'r'), closeSync)
    using onFailure = new DisposableStack()
    const object = onFailure.use(
      await BpfObject.load(inflateSync(Buffer.from(BPF_OBJECT, 'base64'))),
    )
    for (const name of TRACEPOINTS) await object.attachTracepoint(name)
    await object.attachCgroup('connect4', cgroupFd)
    await object.attachCgroup('connect6', cgroupFd)
    const probe = new KernelProbe(object, clock)
    onFailure.move()
    return probe
  }

  /** Reports the processes in and below any cgroup that is named `taskId`, now or later. */
  watch(taskId: string, slot: number): void {
    this.#object.set('tasks', taskKey(taskId), new Uint8Array(Uint32Array.of(slot).buffer))
  }

  unwatch(taskId: string): void {
    this.#object.delete('tasks', taskKey(taskId))
  }

  /** Takes the oldest events, and the number of events that were dropped since the last call. */
  read(): { readonly events: readonly TraceEvent[]; readonly lost: number } {
    // The kernel's timestamps are on the same clock as `hrtime`.
    const bootWallMs = this.#clock.wallMs() - Number(process.hrtime.bigint()) / 1e6
    const events = this.#takeRecords().map((record) => decodeRecord(record, bootWallMs))
    const totalLost = this.#object.get('lost', Buffer.alloc(4), 8).readBigUInt64LE()
    const lost = Number(totalLost - this.#reportedLost)
    this.#reportedLost = totalLost
    return { events, lost }
  }

  [Symbol.dispose](): void {
    this.#object[Symbol.dispose]()
  }
}

function taskKey(taskId: string): Uint8Array {
  const key = Buffer.alloc(TASK_ID_BYTES)
  key.write(taskId)
  return key
}

/** Checks for problems that libbpf would explain poorly. Returns the root of the cgroup v2 tree. */
function checkHost(): string {
  if (process.arch !== 'x64' && process.arch !== 'arm64') {
    throw preconditionError(`this machine is ${process.arch}; tracing needs amd64 or arm64`)
  }
  if (!existsSync('/sys/kernel/btf/vmlinux')) {
    throw preconditionError('the kernel has no BTF; install one that has CONFIG_DEBUG_INFO_BTF=y')
  }
  const root = CGROUP2_ROOTS.find((path) => existsSync(`${path}/cgroup.controllers`))
  if (root !== undefined) return root
  throw preconditionError('cgroup v2 is not mounted; boot with systemd.unified_cgroup_hierarchy=1')
}
