/** Compares the programs that a node would use with the table of those that Skein needs. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import { carriedVersionFor } from '../../host/carried/provide.ts'
import {
  findFile,
  installAdviceFor,
  isOlder,
  readVersion,
} from '../../host/requirements/installed.ts'
import { ALL_PROGRAMS, NODE_PROGRAMS, PROGRAMS } from '../../host/requirements/programs.ts'
import { missingPrograms, type HostProgram } from '../../host/requirements/programs.ts'
import { runCommand } from '../../host/run-command.ts'
import { isCarriedTool } from '../../host/search-path.ts'
import type { DaemonOptions } from '../daemon-options.ts'
import { unpackObstacle } from '../unpack-obstacle.ts'
import { fail, pass, warn, type Check, type Finding } from './finding.ts'
import { NO_LEASES } from './keeper-check.ts'

const RUNTIME_CHECK = 'container runtime'
const PROGRAMS_CHECK = 'programs'

export interface ProgramOptions extends Pick<DaemonOptions, 'dataDirectory' | 'isolation'> {
  /** The default runtime of the running daemon, such as `crun+conmon`, `process` or `none`. */
  readonly daemonRuntime?: string | undefined
}

/** Returns the path of a command or a file. Tests use programs of their own. */
type Find = typeof findFile

export function programChecks(options: ProgramOptions, find: Find = findFile): readonly Check[] {
  return [
    { name: RUNTIME_CHECK, run: () => checkRuntime(options, find) },
    { name: PROGRAMS_CHECK, run: () => checkPrograms(options, find) },
  ]
}

/** Says how the node runs its tasks, if it does so without crun and runc. */
function otherRuntime({
  isolation = 'container',
  daemonRuntime,
}: ProgramOptions): string | undefined {
  const runtime = daemonRuntime ?? (isolation === 'container' ? 'none' : 'process')
  if (runtime === 'none' || /^(?:crun|runc)\+/.test(runtime)) return undefined
  return runtime === 'process' ? 'as plain processes' : `with ${runtime}`
}

async function checkRuntime(options: ProgramOptions, find: Find): Promise<Finding> {
  const { crun, runc, conmon } = PROGRAMS
  const other = otherRuntime(options)
  const report = other === undefined ? fail : warn
  const obstacle = await unpackObstacle(options.dataDirectory, ['containers', 'required'])
  if (obstacle !== undefined) return report(RUNTIME_CHECK, obstacle.problem, obstacle.advice)
  const found = [crun, runc].filter((program) => locate(program, find) !== undefined)
  if (found.length === 0) {
    const effect = other === undefined ? 'this node cannot run tasks' : `tasks run ${other}`
    const message = `neither crun nor runc found, so ${effect}`
    return report(RUNTIME_CHECK, message, installAdviceFor(crun, conmon))
  }
  const names = found.map(({ name }) => name).join(', ')
  if (options.daemonRuntime === 'none') {
    const message = `found ${names}, but the daemon cannot run tasks`
    return fail(RUNTIME_CHECK, message, 'run skein info for the reason')
  }
  if (locate(conmon, find) !== undefined) return pass(RUNTIME_CHECK, `${names} with conmon`)
  const message = `${names} without conmon: a shell script monitors the tasks`
  return warn(RUNTIME_CHECK, `${message}; ${NO_LEASES}`, installAdviceFor(conmon))
}

async function checkPrograms(options: ProgramOptions, find: Find): Promise<readonly Finding[]> {
  const missing = missingPrograms((file) => find(file) !== undefined, 'required', 'recommended')
  const findings = missing.map((program) => {
    const isFatal = NODE_PROGRAMS.includes(program) && otherRuntime(options) === undefined
    const message = `not installed: ${program.name}, needed for ${program.purpose}`
    return (isFatal ? fail : warn)(PROGRAMS_CHECK, message, installAdviceFor(program))
  })
  const copies: Record<'host' | 'carried', string[]> = { host: [], carried: [] }
  for (const program of ALL_PROGRAMS) {
    const path = locate(program, find)
    // An optional program is unpacked or renewed only when a feature first uses it.
    const carried =
      program.need === 'optional'
        ? await carriedVersionFor(program, options.dataDirectory)
        : undefined
    if (carried !== undefined) copies.carried.push(`${program.name} ${carried}`)
    // The check of builds reports on Buildah.
    if (carried !== undefined || path === undefined || program === PROGRAMS.buildah) continue
    const finding = await checkVersion(program, path, find)
    if (finding.level !== 'pass') findings.push(finding)
    else if (isCarriedTool(path)) copies.carried.push(finding.message)
    else copies.host.push(`${finding.message} (${path})`)
  }
  return [
    ...list('from this host', copies.host),
    ...list('carried by Skein', copies.carried),
    ...findings,
  ]
}

function list(heading: string, entries: readonly string[]): Finding[] {
  return entries.length === 0 ? [] : [pass(PROGRAMS_CHECK, `${heading}: ${entries.join(', ')}`)]
}

function locate({ files }: HostProgram, find: Find): string | undefined {
  return files.map((file) => find(file)).find((path) => path !== undefined)
}

async function checkVersion(program: HostProgram, path: string, find: Find): Promise<Finding> {
  const { name, purpose, minimum, bug } = program
  if ((minimum ?? bug) === undefined) return pass(PROGRAMS_CHECK, name)
  const problem = (text: string, advice: string): Finding =>
    warn(PROGRAMS_CHECK, `${name} ${text}`, `${advice} (${path})`)
  let version: string | undefined
  try {
    version = await readVersion(program, path)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return brokenProgram(program, { path, error }, find)
  }
  if (version === undefined) return pass(PROGRAMS_CHECK, `${name} of unknown version`)
  if (minimum !== undefined && isOlder(version, minimum)) {
    const advice = `install ${name} ${bug?.fixedIn ?? minimum} or later`
    return problem(`${version} is too old for ${purpose}`, advice)
  }
  const isAffected = bug !== undefined && isOlder(version, bug.fixedIn)
  if (!isAffected || (await hasBackport(program, version, find))) {
    return pass(PROGRAMS_CHECK, `${name} ${version}`)
  }
  const advice = `install ${name} ${bug.fixedIn} or later`
  return problem(`${version} has a known bug: ${bug.effect}`, advice)
}

function brokenProgram(
  program: HostProgram,
  { path, error }: { readonly path: string; readonly error: unknown },
  find: Find,
): Finding {
  const { name, substitute } = program
  const hasSubstitute = substitute !== undefined && locate(substitute, find) !== undefined
  const report = NODE_PROGRAMS.includes(program) && !hasSubstitute ? fail : warn
  const advice = isCarriedTool(path)
    ? 'a running daemon repairs it within a minute'
    : `reinstall ${name}`
  return report(PROGRAMS_CHECK, `${name} does not run: ${errorText(error)}`, advice)
}

/** A patched program prints the same version as before, so only its package can tell. */
async function hasBackport(program: HostProgram, version: string, find: Find): Promise<boolean> {
  const [mark, name] = [program.bug?.backport?.versionMark, program.packages.apt]
  const query = find('dpkg-query')
  if (mark === undefined || name === undefined || query === undefined) return false
  const { stdout } = await runCommand([query, '--show', '--showformat=${Version}', name])
  return stdout.startsWith(version) && stdout.includes(mark)
}
