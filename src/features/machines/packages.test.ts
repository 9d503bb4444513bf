/** Runs the scripts that install packages, with package managers that only record their calls. */
import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { missingPrograms, packageNames } from '../../host/requirements/programs.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { installPackages } from './packages.ts'

const SELINUX = '/sys/fs/selinux/enforce'

/**
 * Returns the calls of the package manager and the warnings, on a host with SELinux. The package
 * manager fails to install `unavailable`.
 */
async function install(
  programs: readonly string[],
  unavailable: string,
  overrides = {},
): Promise<string[]> {
  await using directory = await temporaryDirectory()
  const log = join(directory.path, 'log')
  const body = `echo "\${0##*/} $*" >>${log}
case $* in *${unavailable}*) echo 'no such package' >&2; exit 1 ;; esac`
  for (const name of programs) {
    writeFileSync(join(directory.path, name), `#!/bin/sh\n${body}\n`, { mode: 0o755 })
  }
  const selinux = join(directory.path, 'enforce')
  writeFileSync(selinux, '1')
  const attempt = (original: string) => {
    const script = original.replaceAll(SELINUX, selinux)
    const options = { env: { PATH: directory.path }, encoding: 'utf8' } as const
    const { status, stdout, stderr } = spawnSync('/bin/sh', ['-ec', script], options)
    const output = stdout.replaceAll(selinux, SELINUX)
    return Promise.resolve({ exitCode: status ?? 1, output, errors: stderr.trim() })
  }
  const run = async (_action: string, script: string) => (await attempt(script)).output
  const warnings: string[] = []
  const reporter = {
    step() {},
    status() {},
    fail() {},
    warn: (text: string) => void warnings.push(text),
  }
  await installPackages({ run, attempt }, reporter, {
    installsBuilder: false,
    file: { version: '0.5.0', carriesPrograms: false },
    dataDirectory: directory.path,
    ...overrides,
  })
  return [...readFileSync(log, 'utf8').trim().split('\n'), ...warnings]
}

test("zypper gets SUSE's names, and a recommended package may be unavailable", async (t) => {
  const lines = await install(['zypper', 'runc', 'ip', 'gzip'], 'container-selinux')
  t.is(lines[0], 'zypper --quiet --non-interactive install conmon nftables util-linux shadow')
  t.true(
    lines.includes(
      'cannot install container-selinux, needed for confining containers on hosts with SELinux: no such package',
    ),
  )
})

test('Buildah is installed on request, unless the machine has it', async (t) => {
  t.regex(
    (await install(['dnf'], 'nothing', { installsBuilder: true }))[0] ?? '',
    / install .* buildah$/,
  )
  t.notRegex(
    (await install(['dnf', 'buildah'], 'nothing', { installsBuilder: true })).join('\n'),
    /buildah/,
  )
})

test('no required package is installed for an executable that carries programs', async (t) => {
  t.deepEqual(
    await install(['dnf'], 'nothing', { file: { version: '0.5.0', carriesPrograms: true } }),
    ['dnf --quiet --assumeyes install container-selinux'],
  )
})

test('unpacked programs count, except for a release that cannot use them', async (t) => {
  await using data = await temporaryDirectory()
  mkdirSync(join(data.path, 'programs/bin'), { recursive: true })
  writeFileSync(join(data.path, 'programs/bin/crun'), '', { mode: 0o755 })
  const installFor = async (version: string): Promise<string> => {
    const file = { version, carriesPrograms: false }
    return (await install(['dnf'], 'nothing', { dataDirectory: data.path, file })).join()
  }
  t.notRegex(await installFor('0.5.0'), /crun/)
  t.regex(await installFor('0.4.0'), /crun/)
})

test('a machine that cannot get its packages is given the offline answer', async (t) => {
  const message = /no such package\n.*repositories\.\nOr, without a network, .* --release\.$/
  await t.throwsAsync(install(['dnf'], 'crun'), { message })
})

test('container-selinux is installed only on a host with SELinux that has such a package', (t) => {
  const recommended = (...files: readonly string[]): string[] => {
    const programs = missingPrograms((file) => files.includes(file), 'recommended')
    return packageNames(programs, 'dnf')
  }
  t.deepEqual(recommended('dnf', SELINUX), ['container-selinux'])
  t.deepEqual(recommended('dnf'), [])
  t.deepEqual(recommended('apt-get', SELINUX), [])
})
