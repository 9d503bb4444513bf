/** Compares the host's programs with the table of those that Skein uses. */
import { errorText, isSwarmError } from '../../base/errors.ts'
import {
  findFile,
  installCommandFor,
  isOlder,
  readVersion,
} from '../../host/requirements/installed.ts'
import { ALL_PROGRAMS, PROGRAMS, missingPrograms } from '../../host/requirements/programs.ts'
import type { HostProgram } from '../../host/requirements/programs.ts'
import { runCommand } from '../../host/run-command.ts'
import { pass, warn, type Check, type Finding } from './finding.ts'
import { NO_LEASES } from './keeper-check.ts'

const RUNTIME_CHECK = 'container runtime'
const PROGRAMS_CHECK = 'programs'

/** Returns the path of a command or a file. Tests use programs of their own. */
type Find = typeof findFile

export function programChecks(find: Find = findFile): readonly Check[] {
  return [
    { name: RUNTIME_CHECK, run: () => Promise.resolve(checkRuntime(find)) },
    { name: PROGRAMS_CHECK, run: () => checkPrograms(find) },
  ]
}

function checkRuntime(find: Find): Finding {
  const { crun, runc, conmon } = PROGRAMS
  const found = [crun, runc].filter((program) => locate(program, find) !== undefined)
  const names = found.map(({ name }) => name).join(', ')
  const advice = `install crun and conmon (${installCommandFor(crun, conmon)})`
  if (found.length === 0) {
    const message = 'neither crun nor runc found: tasks run as plain processes'
    return warn(RUNTIME_CHECK, `${message}; ${NO_LEASES}`, advice)
  }
  if (locate(conmon, find) !== undefined) return pass(RUNTIME_CHECK, `${names} with conmon`)
  const message = `${names} without conmon: a shell script monitors the tasks`
  return warn(RUNTIME_CHECK, `${message}; ${NO_LEASES}`, advice)
}

async function checkPrograms(find: Find): Promise<readonly Finding[]> {
  const missing = missingPrograms((file) => find(file) !== undefined, 'required', 'recommended')
  const warnings = missing.map((program) => {
    const message = `not installed: ${program.name}, needed for ${program.purpose}`
    return warn(PROGRAMS_CHECK, message, `run ${installCommandFor(program)}`)
  })
  const versions: string[] = []
  for (const program of ALL_PROGRAMS) {
    const path = locate(program, find)
    if (path === undefined || (program.minimum ?? program.bug) === undefined) continue
    // The check of builds reports on Buildah.
    if (program === PROGRAMS.buildah) continue
    const finding = await checkVersion(program, path, find)
    if (finding.level === 'pass') versions.push(finding.message)
    else warnings.push(finding)
  }
  return [
    ...(versions.length === 0 ? [] : [pass(PROGRAMS_CHECK, versions.join(', '))]),
    ...warnings,
  ]
}

function locate({ files }: HostProgram, find: Find): string | undefined {
  return files.map((file) => find(file)).find((path) => path !== undefined)
}

async function checkVersion(program: HostProgram, path: string, find: Find): Promise<Finding> {
  const { name, purpose, minimum, bug } = program
  let version: string | undefined
  try {
    version = await readVersion(path)
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return warn(PROGRAMS_CHECK, `${name} does not run: ${errorText(error)}`, `reinstall ${name}`)
  }
  if (version === undefined) return pass(PROGRAMS_CHECK, `${name} of unknown version`)
  if (minimum !== undefined && isOlder(version, minimum)) {
    const advice = `install ${name} ${bug?.fixedIn ?? minimum} or later`
    return warn(PROGRAMS_CHECK, `${name} ${version} is too old for ${purpose}`, advice)
  }
  const isAffected = bug !== undefined && isOlder(version, bug.fixedIn)
  if (!isAffected || (await hasBackport(program, version, find))) {
    return pass(PROGRAMS_CHECK, `${name} ${version}`)
  }
  const advice = `install ${name} ${bug.fixedIn} or later`
  return warn(PROGRAMS_CHECK, `${name} ${version} has a known bug: ${bug.effect}`, advice)
}

/** A patched program prints the same version as before, so only its package can tell. */
async function hasBackport(program: HostProgram, version: string, find: Find): Promise<boolean> {
  const [mark, name] = [program.bug?.backport?.versionMark, program.packages.apt]
  const query = find('dpkg-query')
  if (mark === undefined || name === undefined || query === undefined) return false
  const { stdout } = await runCommand([query, '--show', '--showformat=${Version}', name])
  return stdout.startsWith(version) && stdout.includes(mark)
}
