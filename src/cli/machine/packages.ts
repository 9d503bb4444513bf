/** Installs the system packages that the daemon needs. */
import { nameList } from '../../base/wording.ts'
import { CommandError } from '../parser/command.ts'
import type { Reporter } from './progress.ts'
import type { RemoteShell } from './remote-shell.ts'

/** The Debian package for each required program. runc can replace crun. */
const PACKAGES = {
  crun: 'crun',
  conmon: 'conmon',
  nft: 'nftables',
  ip: 'iproute2',
  mount: 'mount',
  groupadd: 'passwd',
  gzip: 'gzip',
} as const

const FEDORA_NAMES: Readonly<Record<string, string>> = {
  iproute2: 'iproute',
  mount: 'util-linux',
  passwd: 'shadow-utils',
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

/** The command that installs packages, by package manager, in order of preference. */
const INSTALL_COMMANDS: Readonly<Record<string, string>> = {
  // One broken repository need not matter, so only `install` decides whether this fails.
  'apt-get': `${aptScript('update')} || :
unlocked apt-get -qq install --no-install-recommends --no-remove`,
  dnf: 'dnf --quiet --assumeyes install',
  zypper: `ZYPP_LOCK_TIMEOUT=${LOCK_TIMEOUT_SECONDS} zypper --quiet --non-interactive install`,
}

/** @throws CommandError */
export async function installPackages(shell: RemoteShell, reporter: Reporter): Promise<void> {
  const programs = [...Object.keys(PACKAGES), 'runc', ...Object.keys(INSTALL_COMMANDS)]
  const script = `for p in ${programs.join(' ')}; do ! command -v $p >/dev/null || echo $p; done`
  const found = new Set((await shell.run('look for programs', script)).split('\n'))
  if (found.has('runc')) found.add('crun')
  const manager = Object.keys(INSTALL_COMMANDS).find((name) => found.has(name))
  const missing = Object.entries(PACKAGES)
    .filter(([program]) => !found.has(program))
    .map(([, name]) => (manager === 'dnf' ? (FEDORA_NAMES[name] ?? name) : name))
  if (missing.length === 0) return
  const names = nameList(missing, Infinity)
  if (manager === undefined) {
    throw new CommandError(
      `found neither apt, dnf nor zypper; install ${names} on the machine, and run the command again`,
    )
  }
  reporter.step(`Installing ${names}`)
  reporter.status(`Waiting for ${manager}`)
  await shell.run(`install ${names}`, `${INSTALL_COMMANDS[manager]} ${missing.join(' ')}`)
}
