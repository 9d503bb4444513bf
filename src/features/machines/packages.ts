/** Installs the packages of the programs that the daemon needs and does not carry. */
import { posix } from 'node:path'
import { nameList, shellWord } from '../../base/wording.ts'
import { compareVersions } from '../../formats/semver.ts'
import { linksPath, programsPath } from '../../host/carried/program-directory.ts'
import { CARRIED_ADVICE } from '../../host/requirements/installed.ts'
import {
  ALL_PROGRAMS,
  NODE_PROGRAMS,
  PACKAGE_MANAGERS,
  PROGRAMS,
  missingPrograms,
  packageManagerOf,
  packageNames,
} from '../../host/requirements/programs.ts'
import type { HasFile, PackageManager } from '../../host/requirements/programs.ts'
import type { ReleaseFile } from '../../setup/release-files.ts'
import { CommandError, type Flag } from '../../cli/parser/command.ts'
import type { Reporter } from './progress.ts'
import type { RemoteShell } from './remote-shell.ts'

export const INSTALL_BUILDER_FLAG: Flag = {
  name: 'install-builder',
  kind: 'boolean',
  help: 'Also install Buildah, so that the machine can build images',
}

/** A new machine often runs unattended upgrades, which hold the package manager's lock. */
const LOCK_TIMEOUT_SECONDS = 600

/**
 * apt's own lock timeout does not cover `update` or dpkg, so `unlocked` retries instead. A dpkg
 * that was interrupted must be resumed first.
 */
const APT_PROLOGUE = `export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
unlocked() {
  waited=0
  until messages=$("$@" 2>&1 </dev/null); do
    case $messages in
      *'Could not get lock'* | *'locked by another process'*) ;;
      *) echo "$messages" >&2; return 1 ;;
    esac
    [ $((waited += 2)) -lt ${LOCK_TIMEOUT_SECONDS} ] || { echo "$messages" >&2; return 1; }
    sleep 2
  done
}
[ -z "$(ls /var/lib/dpkg/updates)" ] || unlocked dpkg --force-confold --configure -a`

export function aptScript(command: string): string {
  return `${APT_PROLOGUE}\nunlocked apt-get -qq ${command}`
}

const INSTALL_COMMANDS: Readonly<Record<PackageManager, string>> = {
  // One broken repository need not matter, so only `install` decides whether this fails.
  apt: `${aptScript('update')} || :
unlocked apt-get -qq install --no-install-recommends --no-remove`,
  dnf: 'dnf --quiet --assumeyes install',
  zypper: `ZYPP_LOCK_TIMEOUT=${LOCK_TIMEOUT_SECONDS} zypper --quiet --non-interactive install`,
}

type Shell = Pick<RemoteShell, 'run' | 'attempt'>

/** The first release that finds the programs in the data directory. */
const CARRYING_SINCE = '0.5.0'

interface PackageOptions {
  readonly installsBuilder: boolean
  readonly dataDirectory: string
  /** The executable to install. Undefined if the machine keeps the one that it has. */
  readonly file: Pick<ReleaseFile, 'version' | 'carriesPrograms'> | undefined
}

/** @throws CommandError if a required package cannot be installed */
export async function installPackages(
  shell: Shell,
  reporter: Reporter,
  { installsBuilder, dataDirectory, file }: PackageOptions,
): Promise<void> {
  const usesUnpacked = compareVersions(file?.version ?? CARRYING_SINCE, CARRYING_SINCE) >= 0
  const unpacked = linksPath(programsPath(posix.resolve('/', dataDirectory)))
  const has = await findFiles(shell, usesUnpacked ? [unpacked] : [])
  const manager = packageManagerOf(has)
  const missing = missingPrograms(has, 'containers', 'required').filter((program) =>
    // An installed daemon already has its groups.
    file === undefined ? NODE_PROGRAMS.includes(program) : !file.carriesPrograms,
  )
  const advice =
    missing.length === 0 ? '' : `\nOr, ${CARRIED_ADVICE} the required programs, with --release.`
  if (installsBuilder && !PROGRAMS.buildah.files.some(has)) missing.push(PROGRAMS.buildah)
  const required = packageNames(missing, manager)
  if (manager === undefined) {
    if (required.length === 0) return
    throw new CommandError(
      `found neither apt, dnf nor zypper; install ${nameList(required, Infinity)} on the machine, ` +
        `and run the command again.${advice}`,
    )
  }
  const begin = (names: readonly string[]): string => {
    reporter.step(`Installing ${nameList(names, Infinity)}`)
    reporter.status(`Waiting for ${manager}`)
    return `${INSTALL_COMMANDS[manager]} ${names.join(' ')}`
  }
  if (required.length > 0) {
    const { exitCode, errors } = await shell.attempt(begin(required))
    if (exitCode !== 0) {
      throw new CommandError(
        `cannot install ${nameList(required, Infinity)} with ${manager}:\n${errors}\n` +
          `Check that the machine can reach its package repositories.${advice}` +
          (installsBuilder ? '\nTo do without Buildah, leave out --install-builder.' : ''),
      )
    }
  }
  // A machine without access to its repositories can do without these.
  for (const program of missingPrograms(has, 'recommended')) {
    const names = packageNames([program], manager)
    const { exitCode, errors } = await shell.attempt(begin(names))
    if (exitCode === 0) continue
    reporter.warn(`cannot install ${nameList(names)}, needed for ${program.purpose}: ${errors}`)
  }
}

/** Looks for every file that the table of programs mentions, in one round trip. */
async function findFiles(shell: Shell, directories: readonly string[]): Promise<HasFile> {
  const files = [
    ...ALL_PROGRAMS.flatMap((program) => program.files.concat(program.onlyIf ?? [])),
    ...PACKAGE_MANAGERS.map(([, command]) => command),
  ]
  const script = `PATH=${['$PATH', ...directories.map(shellWord)].join(':')}
for file in ${files.join(' ')}; do
  case $file in /*) [ -e $file ] ;; *) command -v $file >/dev/null ;; esac && echo $file || :
done`
  const found = new Set((await shell.run('look for programs', script)).split('\n'))
  return (file) => found.has(file)
}
