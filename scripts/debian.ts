/** Builds the Debian package that installs the single executable. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { OPTION_FLAGS } from '../src/cli/daemon.ts'
import { completionScript } from '../src/cli/parser/completion.ts'
import { WATCHDOG_DROP_IN_PATH } from '../src/setup/install/hardware-watchdog.ts'
import { LOCAL_PATHS, PACKAGE_PATHS, SETTINGS_PATH } from '../src/setup/install/paths.ts'
import { INSTALL_MODULE, REMOVE_MODULE } from '../src/setup/install/selinux-module.ts'
import { settingsTemplate } from '../src/setup/install/settings-file.ts'
import { GROUPS, UNIT_MARKER, systemdUnit } from '../src/setup/install/unit.ts'
import { ALL_PROGRAMS, type HostProgram } from '../src/host/requirements/programs.ts'
import { LAUNCHER } from '../src/setup/trials/launcher.ts'
import { trialFiles } from '../src/setup/trials/trial-files.ts'
import { allPages, manPage } from './manual.ts'

const ROOT = join(import.meta.dirname, '..')

/** The files that an upgrade over the mesh leaves next to the executable. */
const TRIAL_DIRECTORY = trialFiles(PACKAGE_PATHS.executable).directory

/** The postinst script. An upgrade does not re-enable a daemon that the administrator disabled. */
const POSTINST = `#!/bin/sh
set -e
if [ "$1" = configure ]; then
  rm -rf /var/lib/skein/for-purge
  for group in ${GROUPS.join(' ')}; do
    getent group $group >/dev/null || groupadd --system $group
  done
  # The unit of "skein daemon --install" would hide the package's unit.
  if grep -qs '^${UNIT_MARKER}' ${LOCAL_PATHS.unit}; then
    was=$(systemctl is-enabled skein.service) || true
    systemctl --quiet disable skein.service
    rm -f ${LOCAL_PATHS.unit} ${LOCAL_PATHS.launcher}
    if [ "$was" = enabled ]; then systemctl --quiet enable skein.service; fi
  fi
  if [ -e ${LOCAL_PATHS.executable} ]; then
    echo 'skein: ${LOCAL_PATHS.executable} hides the command of this package; remove it' >&2
  fi
${INSTALL_MODULE}
  if deb-systemd-helper --quiet was-enabled skein.service; then
    deb-systemd-helper enable skein.service >/dev/null
  fi
  if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    deb-systemd-invoke restart skein.service >/dev/null
  fi
fi
`

/** The prerm script. It saves the executable and its settings, because a later purge needs them. */
const PRERM = `#!/bin/sh
set -e
if [ "$1" = remove ]; then
  if [ -d /run/systemd/system ]; then deb-systemd-invoke stop skein.service; fi
  rm -rf ${TRIAL_DIRECTORY}
  kept=/var/lib/skein/for-purge
  mkdir -p $kept
  cp --link --force /usr/bin/skein $kept/skein 2>/dev/null || cp /usr/bin/skein $kept/skein
  if [ -e /etc/default/skein ]; then cp /etc/default/skein $kept/settings; fi
  echo 'skein: containers keep running and /var/lib/skein is kept; run "apt purge skein" to remove them'
fi
`

const POSTRM = `#!/bin/sh
set -e
if [ "$1" = purge ]; then
  end_tasks() { if [ -d /run/systemd/system ]; then systemctl stop skein.slice; fi; }
  # Stop the tasks first so that each gets its grace period; --purge would kill them.
  end_tasks
  kept=/var/lib/skein/for-purge
  if [ -x $kept/skein ]; then
    if [ -e $kept/settings ]; then
      while read -r line; do
        line=$(printf %s "$line" | tr -d "\\"'\\r" | sed 's/ *= */=/')
        case $line in SKEIN_*=?*) export "$line" ;; esac
      done <$kept/settings
    fi
    $kept/skein daemon --purge
    # The purge probes how tasks can run on this machine, so stop the slice again.
    end_tasks
  fi
  rm -f ${WATCHDOG_DROP_IN_PATH}
  mountpoint -q /var/lib/skein || rm -rf /var/lib/skein
  for group in ${GROUPS.join(' ')}; do
    ! getent group $group >/dev/null || groupdel $group || true
  done
${REMOVE_MODULE}
  deb-systemd-helper purge skein.service >/dev/null
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
`

const FIELDS: Readonly<Record<HostProgram['need'], string>> = {
  containers: 'Depends',
  required: 'Depends',
  recommended: 'Recommends',
  optional: 'Suggests',
}

/** Returns the lines of the control file that name other packages. */
function dependencyFields(): string {
  const fields = new Map([['Depends', ['libc6 (>= 2.28)', 'libstdc++6']]])
  for (const { need, debianField, packages, minimum } of ALL_PROGRAMS) {
    if (packages.apt === undefined) continue
    const field = debianField ?? FIELDS[need]
    const entry = minimum === undefined ? packages.apt : `${packages.apt} (>= ${minimum})`
    fields.set(field, [...(fields.get(field) ?? []), entry])
  }
  return [...fields].map(([field, entries]) => `${field}: ${entries.join(', ')}`).join('\n')
}

/** Packages `program` for the Debian `architecture` and writes the result to `target`. */
export async function makeDebianPackage(
  program: string,
  {
    version,
    architecture,
    target,
  }: Readonly<Record<'version' | 'architecture' | 'target', string>>,
): Promise<void> {
  const root = mkdtempSync(join(ROOT, 'build/debian-'))
  const write = (path: string, content: string | Uint8Array, mode = 0o644): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true, mode: 0o755 })
    writeFileSync(join(root, path), content, { mode })
  }
  try {
    const pages = await allPages()
    // Use the checkout's help text, because `program` may be built for another architecture.
    const overview = execFileSync(join(ROOT, 'skein'), ['help', 'commands'], { encoding: 'utf8' })
    write('usr/share/man/man1/skein.1.gz', gzipSync(manPage(pages, overview, version)))
    write('usr/share/bash-completion/completions/skein', completionScript('bash'))
    write('usr/share/zsh/vendor-completions/_skein', completionScript('zsh'))
    write('usr/share/fish/vendor_completions.d/skein.fish', completionScript('fish'))
    write(SETTINGS_PATH, settingsTemplate(OPTION_FLAGS))
    write(PACKAGE_PATHS.unit, systemdUnit(PACKAGE_PATHS))
    write(PACKAGE_PATHS.launcher, LAUNCHER, 0o755)
    write(
      'usr/share/doc/skein/copyright',
      'Apache-2.0, see /usr/share/common-licenses/Apache-2.0\n' +
        'The eBPF programs of skein trace are under MIT or GPL-2.0, at your option.\n' +
        'The dashboard serves the licences of its libraries at /assets/licenses.txt.\n',
    )
    mkdirSync(join(root, 'usr/bin'))
    copyFileSync(program, join(root, 'usr/bin/skein'))
    write(
      'DEBIAN/control',
      `Package: skein
Version: ${version}
Architecture: ${architecture}
Maintainer: Skein maintainers <maintainers@localhost>
Section: admin
Priority: optional
${dependencyFields()}
Description: container orchestrator for unattended machines
 Skein runs containers as replicated services on a cluster of Linux machines,
 such as those at edge sites or on offline networks. Every machine runs the
 same program. Skein implements the Docker Engine API, including swarm mode,
 so it works with the docker CLI and existing stack files.
`,
    )
    write('DEBIAN/conffiles', '/etc/default/skein\n')
    write('DEBIAN/postinst', POSTINST, 0o755)
    write('DEBIAN/prerm', PRERM, 0o755)
    write('DEBIAN/postrm', POSTRM, 0o755)
    execFileSync('chmod', ['755', root])
    execFileSync('dpkg-deb', ['--root-owner-group', '-Zxz', '-z1', '--build', root, target])
  } finally {
    rmSync(root, { recursive: true })
  }
}
