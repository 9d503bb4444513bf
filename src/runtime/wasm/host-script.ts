/**
 * The program that runs a module inside its container. It is a script made of this file's functions
 * and the task's settings, so it is the same for every kind of installation, and neither the
 * module's arguments nor its environment reach Node. The functions may therefore refer only to each
 * other and to globals.
 */
import type { WASI } from 'node:wasi'

export interface ModuleSettings {
  /** Where the module may be. The first file that exists is used. */
  readonly paths: readonly string[]
  readonly argv: readonly string[]
  /** Applied to the container's default environment. A bare name unsets a variable. */
  readonly env: readonly string[]
}

/** The parts of the WebAssembly API that are used here, which Node's types do not declare. */
declare const WebAssembly: {
  readonly Module: (new (bytes: Uint8Array) => object) &
    Record<'imports' | 'exports', (module: object) => { module?: string; name: string }[]>
  readonly Instance: new (module: object, imports: object) => { exports: Record<string, unknown> }
}

type Calls = Record<string, (...values: number[]) => number>

/** Returns the source of a script that runs the module and exits with its exit code. */
export function hostScript(settings: ModuleSettings): string {
  const inWorker = [runModule, loadModule, headerProblem, moduleEnvironment, routePaths, report]
  const worker = toScript(runModule, settings, inWorker)
  return toScript(supervise, { worker, title: settings.argv.join(' ') }, [supervise, report])
}

function toScript<T>(main: (input: T) => void, input: T, functions: readonly object[]): string {
  return `${functions.map(String).join('\n')}\n${main.name}(${JSON.stringify(input)})\n`
}

/** Returns why a file that begins with `header` cannot be run, or undefined if it may be. */
export function headerProblem(header: string): string | undefined {
  if (header.startsWith('\0asm\u0001\0\0\0')) return undefined
  if (!header.startsWith('\0asm')) {
    return 'not a WebAssembly module; the runtime "wasm" cannot run native programs or scripts'
  }
  return (
    'this is a WebAssembly component (WASI preview 2), and only WASI preview 1 modules can be ' +
    'run; build it for the target wasm32-wasip1'
  )
}

/**
 * Runs the module in another thread, and ends it on any signal that would end a process without
 * handlers. A module cannot have handlers, and the kernel has no default action for PID 1.
 */
function supervise({ worker, title }: { readonly worker: string; readonly title: string }): void {
  const exitVariable = 'SKEIN_WASM_EXIT'
  if (exitVariable in process.env) {
    process.exitCode = Number(process.env[exitVariable])
    return
  }
  const { readFileSync } = process.getBuiltinModule('node:fs')
  const { signals } = process.getBuiltinModule('node:os').constants
  const { Worker } = process.getBuiltinModule('node:worker_threads')
  const command = readFileSync('/proc/self/cmdline', 'utf8').split('\0').slice(0, -1)
  const names = ['HUP', 'INT', 'QUIT', 'ABRT', 'USR2', 'ALRM', 'TERM', 'PWR'] as const
  for (const name of names) {
    process.on(`SIG${name}`, () => {
      // `process.exit` would wait for a thread that is blocked in a system call, but exec does not.
      const env = { ...process.env, [exitVariable]: String(128 + signals[`SIG${name}`]) }
      process.execve?.(command[0] ?? '', command, env)
    })
  }
  process.title = title
  // The module uses the descriptors directly. Node would make them non-blocking to forward output.
  new Worker(worker, { eval: true, stdout: true, stderr: true })
    .on('error', (error) => report(String(error), 1))
    .on('exit', (code) => (process.exitCode = code))
}

function runModule({ paths, argv, env }: ModuleSettings): void {
  const { existsSync } = process.getBuiltinModule('node:fs')
  const path = paths.find((candidate) => existsSync(candidate))
  if (path === undefined) return report(`${argv[0]}: no such file or directory`, 127)
  let start: () => number
  try {
    const directory = process.cwd()
    const wasi = new (process.getBuiltinModule('node:wasi').WASI)({
      version: 'preview1',
      args: [...argv],
      env: moduleEnvironment(env),
      preopens: directory === '/' ? { '/': '/' } : { '/': '/', '.': directory },
    })
    start = loadModule(path, wasi)
  } catch (error) {
    return report(`${path}: ${error instanceof Error ? error.message : String(error)}`, 126)
  }
  try {
    process.exitCode = start()
  } catch (error) {
    const { message, stack = '' } = error as Error
    const frames = stack.split('\n').filter((line) => line.includes('wasm-function['))
    // This is the exit code of a native program that aborts.
    report([`${path} trapped: ${message}`, ...frames].join('\n'), 134)
  }
}

/** Returns a function that runs the module and returns its exit code. */
function loadModule(path: string, wasi: WASI): () => number {
  const bytes = process.getBuiltinModule('node:fs').readFileSync(path)
  const problem = headerProblem(bytes.toString('latin1', 0, 8))
  if (problem !== undefined) throw new Error(problem)
  const module = new WebAssembly.Module(bytes)
  const calls: Calls = { ...wasi.wasiImport }
  const missing = WebAssembly.Module.imports(module).find(
    (entry) => entry.module !== 'wasi_snapshot_preview1' || !Object.hasOwn(calls, entry.name),
  )
  if (missing !== undefined) {
    const hint = missing.name.startsWith('sock_') ? '; modules cannot open sockets' : ''
    const name = `${missing.module}.${missing.name}`
    throw new Error(`the module imports ${name}, which is not part of WASI preview 1${hint}`)
  }
  const exported = WebAssembly.Module.exports(module).map(({ name }) => name)
  if (!exported.includes('_start') || !exported.includes('memory')) {
    throw new Error('the module is not a WASI command: it must export "_start" and "memory"')
  }
  let memory = { buffer: new ArrayBuffer(0) }
  if (process.cwd() !== '/') routePaths(calls, () => memory.buffer)
  const instance = new WebAssembly.Instance(module, { wasi_snapshot_preview1: calls })
  memory = instance.exports['memory'] as typeof memory
  return () => wasi.start(instance)
}

function moduleEnvironment(entries: readonly string[]): Record<string, string | undefined> {
  const { NODE_OPTIONS: _own, ...defaults } = process.env
  // Go takes its working directory from PWD.
  const variables = new Map(Object.entries({ ...defaults, PWD: process.cwd() }))
  for (const entry of entries) {
    const separator = entry.indexOf('=')
    if (separator < 0) variables.delete(entry)
    else variables.set(entry.slice(0, separator), entry.slice(separator + 1))
  }
  return Object.fromEntries(variables)
}

/**
 * WASI has no working directory, and wasi-libc drops the leading slash of a path, so it looks up
 * every path in the directory that is preopened as ".". This redirects a path to the root if its
 * first component exists there.
 */
function routePaths(calls: Calls, memory: () => ArrayBuffer): void {
  const { existsSync } = process.getBuiltinModule('node:fs')
  const [root, workingDirectory] = [3, 4]
  // The positions of each directory descriptor and its path, which is followed by its length.
  const positions: Record<string, readonly (readonly [number, number])[]> = {
    path_create_directory: [[0, 1]],
    path_filestat_get: [[0, 2]],
    path_filestat_set_times: [[0, 2]],
    path_link: [
      [0, 2],
      [4, 5],
    ],
    path_open: [[0, 2]],
    path_readlink: [[0, 1]],
    path_remove_directory: [[0, 1]],
    path_rename: [
      [0, 1],
      [3, 4],
    ],
    path_symlink: [[2, 3]],
    path_unlink_file: [[0, 1]],
  }
  for (const [name, call] of Object.entries(calls)) {
    const pairs = positions[name]
    if (pairs === undefined) continue
    calls[name] = (...values) => {
      for (const [descriptor, path] of pairs) {
        if (values[descriptor] !== workingDirectory) continue
        const [start = 0, length = 0] = values.slice(path, path + 2).map((value) => value >>> 0)
        const [first = ''] = Buffer.from(memory().slice(start, start + length))
          .toString()
          .split('/')
        if (!/^\.{0,2}$/.test(first) && existsSync(`/${first}`)) values[descriptor] = root
      }
      return call(...values)
    }
  }
}

function report(message: string, exitCode: number): void {
  process.exitCode = exitCode
  process.getBuiltinModule('node:fs').writeSync(2, `skein: ${message}\n`)
}
