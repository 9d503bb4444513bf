/** The Debian package of the single executable. */
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { completionScript } from '../src/cli/parser/completion.ts'
import { allPages, manPage, settingsFile } from './manual.ts'

const ROOT = join(import.meta.dirname, '..')

/**
 * Tasks have units of their own; what else the daemon leaves behind outlives it by `KillMode`. It
 * waits for no network: a machine that is cut off runs its tasks all the same.
 */
const UNIT = `[Unit]
Description=Skein, a decentralised swarm orchestrator
Documentation=man:skein(1)
After=network.target
RequiresMountsFor=/var/lib/skein

[Service]
Type=notify
NotifyAccess=all
Environment=SKEIN_DOCKER_SOCKET=on
EnvironmentFile=-/etc/default/skein
ExecStart=/usr/bin/skein daemon
KillMode=process
Restart=always
RestartSec=2
TimeoutStartSec=5min
LimitNOFILE=1048576
OOMScoreAdjust=-500

[Install]
WantedBy=multi-user.target
`

/** An upgrade leaves alone a daemon that the administrator has disabled. */
const AFTER_INSTALL = `#!/bin/sh
set -e
if [ "$1" = configure ]; then
  rm -rf /var/lib/skein/for-purge
  # Who may use the API: docs/reference/access.md.
  for group in skein skein-readers; do
    getent group $group >/dev/null || groupadd --system $group
  done
  if deb-systemd-helper --quiet was-enabled skein.service; then
    deb-systemd-helper enable skein.service >/dev/null
  fi
  if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
    deb-systemd-invoke restart skein.service >/dev/null
  fi
fi
`

/** A purge needs the program and its settings, which are gone by then. */
const BEFORE_REMOVAL = `#!/bin/sh
set -e
if [ "$1" = remove ]; then
  if [ -d /run/systemd/system ]; then deb-systemd-invoke stop skein.service; fi
  kept=/var/lib/skein/for-purge
  mkdir -p $kept
  cp --link --force /usr/bin/skein $kept/skein 2>/dev/null || cp /usr/bin/skein $kept/skein
  if [ -e /etc/default/skein ]; then cp /etc/default/skein $kept/settings; fi
  echo 'skein: containers go on running, and /var/lib/skein stays; "apt purge skein" removes both'
fi
`

const AFTER_REMOVAL = `#!/bin/sh
set -e
if [ "$1" = purge ]; then
  end_tasks() { if [ -d /run/systemd/system ]; then systemctl stop skein.slice; fi; }
  # Each within its grace period; the program would kill them.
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
    # It tried how tasks run here.
    end_tasks
  fi
  mountpoint -q /var/lib/skein || rm -rf /var/lib/skein
  for group in skein skein-readers; do
    ! getent group $group >/dev/null || groupdel $group || true
  done
  deb-systemd-helper purge skein.service >/dev/null
fi
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi
`

/** Packs `program` for Debian's processor `architecture` as the file `target`. */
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
    // Not of `program`, which may be for another processor.
    const overview = execFileSync(join(ROOT, 'skein'), ['--help'], { encoding: 'utf8' })
    write('usr/share/man/man1/skein.1.gz', gzipSync(manPage(pages, overview, version)))
    write('usr/share/bash-completion/completions/skein', completionScript('bash'))
    write('usr/share/zsh/vendor-completions/_skein', completionScript('zsh'))
    write('usr/share/fish/vendor_completions.d/skein.fish', completionScript('fish'))
    write('etc/default/skein', settingsFile())
    write('usr/lib/systemd/system/skein.service', UNIT)
    write(
      'usr/share/doc/skein/copyright',
      'Apache-2.0, see /usr/share/common-licenses/Apache-2.0\n',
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
Depends: libc6 (>= 2.28), libstdc++6, passwd, crun, conmon, iproute2, nftables, mount
Recommends: apparmor
Description: decentralised swarm orchestrator
 Runs containers as replicated services on a group of machines that nobody
 operates. Every machine runs the same program.
`,
    )
    write('DEBIAN/conffiles', '/etc/default/skein\n')
    write('DEBIAN/postinst', AFTER_INSTALL, 0o755)
    write('DEBIAN/prerm', BEFORE_REMOVAL, 0o755)
    write('DEBIAN/postrm', AFTER_REMOVAL, 0o755)
    execFileSync('chmod', ['755', root])
    execFileSync('dpkg-deb', ['--root-owner-group', '-Zxz', '-z1', '--build', root, target])
  } finally {
    rmSync(root, { recursive: true })
  }
}
