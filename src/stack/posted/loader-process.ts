/**
 * Loads a posted stack in a child process with limits on its time and memory. A few lines of YAML
 * can expand enormously in many ways (aliases, variables, `extends`, port ranges), and a process
 * bounds them all. The daemon keeps serving requests, and never loads the YAML parser.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { getCompileCacheDir } from 'node:module'
import { extname, join } from 'node:path'
import { isSea } from 'node:sea'
import type { Readable } from 'node:stream'
import { readBody } from '../../http/request.ts'
import { POSTED_FILE } from '../../api/stacks/stack-json.ts'
import { SwarmError } from '../../base/errors.ts'
import { PathError, fileError, formatPath, sourceError, type Path } from '../../compose/errors.ts'
import type { LoadedStack } from '../../compose/load.ts'
import { copyVariables } from '../../compose/variable-files.ts'
import { noFiles } from './no-files.ts'
import { LOADER_COMMAND, TOO_COMPLEX_ADVICE } from './protocol.ts'
import type { LoadReport, LoadRequest, Outline } from './protocol.ts'

/** The child is killed after this long, which includes starting it on a slow board. */
const LOAD_TIMEOUT_MS = 30_000
const HEAP_MIB_MAX = 64

/** The child limits the size of a stack, so only a flood of messages can exceed this. */
const REPORT_BYTES_MAX = 8 * 1024 * 1024

/** @throws INVALID_ARGUMENT with file and line, or the signal's reason */
export async function loadInChild(request: LoadRequest, signal: AbortSignal): Promise<LoadedStack> {
  const { name, Content, Compose = false } = request
  const Variables = { ...request.Variables, ...(Compose && { COMPOSE_PROJECT_NAME: name }) }
  const report = await runChild({ name, Content, Variables, Compose }, signal)
  if (report.type === 'refused') throw new SwarmError('INVALID_ARGUMENT', report.message)
  const errorAt = (path: Path, message: string): Error =>
    sourceError(
      { file: POSTED_FILE, line: lineAt(report.outline, path) },
      path.length === 0 ? message : `${formatPath(path)}: ${message}`,
    )
  return {
    stack: report.stack,
    disabledServices: report.disabledServices,
    notices: report.notices,
    variables: copyVariables(Variables),
    access: noFiles,
    directory: noFiles.workingDirectory(),
    errorAt,
    withLocation(action) {
      try {
        return action()
      } catch (error) {
        throw error instanceof PathError ? errorAt(error.path, error.message) : error
      }
    },
  }
}

/** Returns the line of the value at a path, or of its nearest existing ancestor. */
function lineAt([line, members = {}]: Outline, [key, ...rest]: Path): number {
  const next = key !== undefined && Object.hasOwn(members, key) ? members[key] : undefined
  return next === undefined ? line : lineAt(next, rest)
}

async function runChild(request: LoadRequest, signal: AbortSignal): Promise<LoadReport> {
  const [program, ...args] = childCommand()
  const child = spawn(program, args, {
    cwd: '/',
    env: {
      NODE_OPTIONS: `--max-old-space-size=${HEAP_MIB_MAX} --max-semi-space-size=2`,
      NODE_COMPILE_CACHE: getCompileCacheDir(),
    },
    stdio: ['pipe', 'pipe', 'ignore'],
    timeout: LOAD_TIMEOUT_MS,
    killSignal: 'SIGKILL',
    signal,
  })
  // If the child ends without reading its input, its exit status says why.
  child.stdin.on('error', () => {})
  const [output, [code]] = await Promise.all([
    readReport(child.stdout),
    once(child, 'close') as Promise<[number | null]>,
    makeExpendable(child.pid).then(() => child.stdin.end(JSON.stringify(request))),
  ]).catch((cause: unknown) => {
    signal.throwIfAborted()
    throw new SwarmError('UNAVAILABLE', 'the stack loader could not be started', { cause })
  })
  if (output?.endsWith('\n') === true) return JSON.parse(output) as LoadReport
  if (code === null || output === undefined) {
    const limits = `${LOAD_TIMEOUT_MS / 1000} s or ${HEAP_MIB_MAX} MiB`
    throw fileError(POSTED_FILE, `loading it takes more than ${limits}. ${TOO_COMPLEX_ADVICE}`)
  }
  throw new SwarmError('INTERNAL', `the stack loader exited with status ${code}`)
}

/** Returns undefined if the report is too large. The child then fails to write the rest. */
function readReport(stdout: Readable): Promise<string | undefined> {
  return readBody(stdout, REPORT_BYTES_MAX).then(
    (bytes) => new TextDecoder().decode(bytes),
    () => undefined,
  )
}

/**
 * Makes the child the kernel's first choice when memory runs out, and keeps the stack's secrets out
 * of the core dump that V8 causes at the heap limit. Loading works without either setting.
 */
async function makeExpendable(pid: number | undefined): Promise<void> {
  await Promise.allSettled([
    writeFile(`/proc/${pid}/oom_score_adj`, '1000'),
    writeFile(`/proc/${pid}/coredump_filter`, '0'),
  ])
}

function childCommand(): readonly [string, ...string[]] {
  // An upgrade may have installed another release at the executable's path.
  if (isSea()) return ['/proc/self/exe', LOADER_COMMAND]
  // The child is next to this file, which in the npm package is the bundle.
  const program = join(import.meta.dirname, `loader-child${extname(import.meta.filename)}`)
  return [process.execPath, program]
}
