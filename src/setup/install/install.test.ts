import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import test from 'ava'
import { LOCAL_PATHS } from './paths.ts'
import { assertOwnDirectory } from './prerequisites.ts'
import { installedPath } from './program.ts'
import { parseSettings, settingsTemplate, withSettings } from './settings-file.ts'
import { executableOf, findOptionsLine, systemdUnit } from './unit.ts'

test('a setting goes below its description, and an earlier value stays as a comment', (t) => {
  const template = settingsTemplate([
    { name: 'data-dir', help: 'Data' },
    { name: 'seed', help: 'Seeds' },
  ])
  const first = withSettings(`${template}HTTPS_PROXY = 'http://proxy'\r\n`, {
    SKEIN_DATA_DIR: '/a',
  })
  t.is(withSettings(first, { SKEIN_DATA_DIR: '/a' }), first)
  const second = withSettings(first, { SKEIN_DATA_DIR: '/b', SKEIN_OFFLINE: 'true' })
  t.true(second.includes('# Data\n#SKEIN_DATA_DIR=\n#SKEIN_DATA_DIR=/a\nSKEIN_DATA_DIR=/b\n\n'))
  t.deepEqual(parseSettings(second), {
    SKEIN_DATA_DIR: '/b',
    HTTPS_PROXY: 'http://proxy',
    SKEIN_OFFLINE: 'true',
  })
})

test('a value with quotes, spaces or dollar signs is read back unchanged', (t) => {
  for (const value of ['', ' a b ', `"it's"`, '$HOME `id` \\n', '[::1]:5000']) {
    t.deepEqual(parseSettings(withSettings('A=1', { B: value })), { A: '1', B: value })
  }
})

test('the unit quotes unusual paths, and has no options that a new unit would lose', (t) => {
  t.is(executableOf(systemdUnit(LOCAL_PATHS)), LOCAL_PATHS.executable)
  const unit = systemdUnit({ launcher: '/l', executable: '/my $5%/skein', searchPath: '/my node' })
  t.true(unit.includes('\nExecStart=/l "/my $$5%%/skein" daemon\n'))
  t.true(unit.includes('\nEnvironment="PATH=/my node"\n'))
  t.is(findOptionsLine(unit), undefined)
})

test('options in a unit that was written by hand are found', (t) => {
  t.is(findOptionsLine('# ExecStart=/old\r\nExecStart = /usr/bin/skein daemon\r\n'), undefined)
  for (const line of [
    'ExecStart=/usr/bin/skein daemon --data-dir /data',
    'ExecStart=/usr/bin/skein daemon \\',
    'Environment=SKEIN_DATA_DIR=/data',
    'EnvironmentFile=/etc/skein.env',
  ]) {
    t.is(findOptionsLine(`[Service]\n${line}\n`), line)
  }
})

test('only an executable named skein in a system directory stays where it is', (t) => {
  for (const path of ['/usr/bin/skein', '/opt/bin/skein']) t.is(installedPath(path), path)
  for (const path of ['/home/me/skein', '/tmp/skein', '/usr/bin/skein-1.0.0-linux-x64']) {
    t.is(installedPath(path), LOCAL_PATHS.executable)
  }
})

test('a data directory must not hold files that a purge would delete by mistake', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'skein-install-'))
  t.teardown(() => rmSync(directory, { recursive: true }))
  t.notThrows(() => assertOwnDirectory(join(directory, 'new')))
  mkdirSync(join(directory, 'lost+found'))
  t.notThrows(() => assertOwnDirectory(directory))
  mkdirSync(join(directory, 'photos'))
  t.throws(() => assertOwnDirectory(directory), { message: /other files, such as photos/ })
  mkdirSync(join(directory, 'tasks'))
  t.notThrows(() => assertOwnDirectory(directory))
})
