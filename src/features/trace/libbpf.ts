/**
 * Loads eBPF objects with the system's libbpf, through koffi. Nothing is pinned, so the kernel
 * detaches and frees everything when its descriptors are closed, also if the process is killed.
 */
import { closeSync } from 'node:fs'
import { getSystemErrorName, promisify } from 'node:util'
import koffi from 'koffi'
import { SwarmError, errorText } from '../../base/errors.ts'
import { installCommandFor } from '../../host/requirements/installed.ts'
import { PROGRAMS } from '../../host/requirements/programs.ts'

const LIBRARY = 'libbpf.so.1'

const RECORD_CALLBACK = koffi.pointer(koffi.proto('int', ['void *', 'void *', 'size_t']))

/** The values of `enum bpf_attach_type` in `linux/bpf.h`. */
const CGROUP_HOOKS = { connect4: 10, connect6: 11 } as const

/** A negative result from the callback of a ring buffer stops the reading after that record. */
const STOP_READING = -1

type AsyncCall = (...args: unknown[]) => Promise<unknown>
type Libbpf = ReturnType<typeof bind>

function bind(library: ReturnType<typeof koffi.load>) {
  // These calls can take long enough to delay heartbeats, so they run in the thread pool.
  const slow = (prototype: string): AsyncCall =>
    promisify(library.func(prototype).async) as AsyncCall
  return {
    setPrint: library.func('void *libbpf_set_print(void *print)'),
    open: library.func('void *bpf_object__open_mem(const void *bytes, size_t size, void *options)'),
    load: slow('int bpf_object__load(void *object)'),
    close: library.func('void bpf_object__close(void *object)'),
    findProgram: library.func('void *bpf_object__find_program_by_name(void *object, str name)'),
    programFd: library.func('int bpf_program__fd(void *program)'),
    mapFd: library.func('int bpf_object__find_map_fd_by_name(void *object, str name)'),
    openTracepoint: slow('int bpf_raw_tracepoint_open(str name, int program)'),
    createLink: slow('int bpf_link_create(int program, int target, int type, void *options)'),
    update: library.func('int bpf_map_update_elem(int map, void *key, void *value, uint64 flags)'),
    lookup: library.func('int bpf_map_lookup_elem(int map, void *key, void *value)'),
    delete: library.func('int bpf_map_delete_elem(int map, void *key)'),
    newRing: library.func('ring_buffer__new', 'void *', [
      'int',
      RECORD_CALLBACK,
      'void *',
      'void *',
    ]),
    consume: library.func('int ring_buffer__consume(void *ring)'),
    freeRing: library.func('void ring_buffer__free(void *ring)'),
  }
}

let cachedLibrary: Libbpf | undefined

function openLibrary(): Libbpf {
  try {
    cachedLibrary ??= bind(koffi.load(LIBRARY))
  } catch (cause) {
    const advice = `run ${installCommandFor(PROGRAMS.libbpf)}`
    throw new SwarmError(
      'FAILED_PRECONDITION',
      `cannot load libbpf (${errorText(cause)}); ${advice}`,
      { cause },
    )
  }
  // libbpf would write its warnings into the daemon's JSON log.
  cachedLibrary.setPrint(null)
  return cachedLibrary
}

/** An eBPF object in the kernel. Its methods throw FAILED_PRECONDITION if the kernel refuses. */
export class BpfObject implements Disposable {
  readonly #libbpf: Libbpf
  readonly #object: unknown
  readonly #resources = new DisposableStack()

  private constructor(libbpf: Libbpf, bytes: Uint8Array) {
    this.#libbpf = libbpf
    // libbpf keeps pointing into the ELF file until it is loaded, so V8 must not own that memory.
    const file: unknown = koffi.alloc('uint8', bytes.length)
    this.#resources.defer(() => koffi.free(file))
    koffi.encode(file, 'uint8', bytes, bytes.length)
    this.#object = libbpf.open(file, bytes.length, null)
    this.#resources.defer(() => void libbpf.close(this.#object))
  }

  static async load(bytes: Uint8Array): Promise<BpfObject> {
    const loaded = new BpfObject(openLibrary(), bytes)
    try {
      // If the file could not be opened, the object is null and loading it fails with EINVAL.
      check(await loaded.#libbpf.load(loaded.#object), 'load the eBPF programs')
      return loaded
    } catch (error) {
      loaded[Symbol.dispose]()
      throw error
    }
  }

  /** Attaches the program with the same name as the tracepoint. */
  async attachTracepoint(name: string): Promise<void> {
    const link = await this.#libbpf.openTracepoint(name, this.#program(name))
    this.#resources.adopt(check(link, `attach to the tracepoint ${name}`), closeSync)
  }

  /** Attaches the program with the same name as the hook to a cgroup and its descendants. */
  async attachCgroup(name: keyof typeof CGROUP_HOOKS, cgroupFd: number): Promise<void> {
    const program = this.#program(name)
    const link = await this.#libbpf.createLink(program, cgroupFd, CGROUP_HOOKS[name], null)
    this.#resources.adopt(check(link, `attach to the cgroup hook ${name}`), closeSync)
  }

  set(map: string, key: Uint8Array, value: Uint8Array): void {
    check(this.#libbpf.update(this.#map(map), key, value, 0), `add to the eBPF map ${map}`)
  }

  delete(map: string, key: Uint8Array): void {
    check(this.#libbpf.delete(this.#map(map), key), `delete from the eBPF map ${map}`)
  }

  get(map: string, key: Uint8Array, sizeBytes: number): Buffer {
    const value = Buffer.alloc(sizeBytes)
    check(this.#libbpf.lookup(this.#map(map), key, value), `read the eBPF map ${map}`)
    return value
  }

  /** Returns a function that takes up to `countMax` records from a ring buffer without waiting. */
  openRing(map: string, countMax: number): () => readonly Buffer[] {
    const records: Buffer[] = []
    const callback = koffi.register((_context: unknown, data: unknown, size: number) => {
      const record = koffi.decode(data, 'uint8', size) as Uint8Array
      records.push(Buffer.from(record.buffer, record.byteOffset, record.length))
      return records.length < countMax ? 0 : STOP_READING
    }, RECORD_CALLBACK)
    this.#resources.defer(() => koffi.unregister(callback))
    const ring: unknown = this.#libbpf.newRing(this.#map(map), callback, null, null)
    if (ring === null) check(-koffi.errno(), 'map the ring buffer')
    this.#resources.defer(() => void this.#libbpf.freeRing(ring))
    return () => {
      const result: unknown = this.#libbpf.consume(ring)
      if (result !== STOP_READING) check(result, 'read the ring buffer')
      return records.splice(0)
    }
  }

  [Symbol.dispose](): void {
    this.#resources.dispose()
  }

  #program(name: string): unknown {
    return this.#libbpf.programFd(this.#libbpf.findProgram(this.#object, name))
  }

  #map(name: string): unknown {
    return this.#libbpf.mapFd(this.#object, name)
  }
}

/** Returns the result of a call, unless it is a negated errno. */
function check(result: unknown, action: string): number {
  const value = Number(result)
  if (value >= 0) return value
  const code = getSystemErrorName(value)
  const advice = ADVICE[code] ?? 'tracing needs Linux 5.10 or later with eBPF support'
  throw new SwarmError('FAILED_PRECONDITION', `cannot ${action} (${code}); ${advice}`)
}

const ADVICE: Readonly<Record<string, string>> = {
  EPERM: 'tracing needs root on the host, and a kernel that is not locked down',
  ENOMEM: 'the node is short of memory',
  E2BIG: 'too many tasks are being traced on this node',
}
