/**
 * Tests which profile is passed to `apparmor_parser`. A script stands in for the parser, so the
 * host is not changed.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import test from 'ava'
import { temporaryDirectory } from '../../../image/testing/image-fixtures.ts'
import { readTextFile } from '../../../base/json-file.ts'
import { loadAppArmorProfile } from './apparmor.ts'

/** Loads the profile on a host that has an older `docker-default` and the given files. */
async function loadWith(...paths: readonly string[]): Promise<{ name?: string; input?: string }> {
  await using directory = await temporaryDirectory()
  const root = directory.path
  const files = {
    'sys/module/apparmor/parameters/enabled': 'Y\n',
    'sys/kernel/security/apparmor/profiles': 'docker-default (enforce)\n',
    ...Object.fromEntries(paths.map((path) => [path, `#!/bin/sh\ncat >${root}/input\n`])),
  }
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), text, { mode: 0o755 })
  }
  const findTool = (tool: string) => (paths.includes(tool) ? join(root, tool) : undefined)
  const name = await loadAppArmorProfile({ root, findTool })
  const input = await readTextFile(join(root, 'input'))
  return { ...(name && { name }), ...(input && { input }) }
}

test.serial('an older profile is replaced by one that denies AF_ALG sockets', async (t) => {
  const { name, input = '' } = await loadWith('apparmor_parser', 'etc/apparmor.d/abi/3.0')
  t.is(name, 'docker-default')
  t.regex(input, /^abi <abi\/3\.0>,\nprofile docker-default /)
  t.regex(input, /^ {2}deny network alg,$/m)
})

test.serial('an older parser gets no ABI line', async (t) => {
  t.regex((await loadWith('apparmor_parser')).input ?? '', /^profile docker-default /)
})

test.serial('the profile has its own name when Docker is installed', async (t) => {
  const { name, input = '' } = await loadWith('apparmor_parser', 'dockerd')
  t.is(name, 'skein-default')
  t.regex(input, /^profile skein-default .*deny network alg/s)
  t.notRegex(input, /docker-default/)
})

test.serial(
  'the loaded profile is kept if the administrator provided it or there is no parser',
  async (t) => {
    const kept = { name: 'docker-default' }
    t.deepEqual(await loadWith('apparmor_parser', 'etc/apparmor.d/docker-default'), kept)
    t.deepEqual(await loadWith(), kept)
  },
)
