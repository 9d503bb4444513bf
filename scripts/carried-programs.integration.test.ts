/** Runs the real programs from Debian, as a node would unpack them. */
import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { testUnless } from '../src/base/testing/needs.ts'
import { busyboxLayer } from '../src/features/debug/busybox-image.ts'
import { ASSET_PREFIX, MANIFEST_ASSET } from '../src/host/carried/manifest.ts'
import { ProgramDirectory, linksPath } from '../src/host/carried/program-directory.ts'
import { readVersion } from '../src/host/requirements/installed.ts'
import { ALL_PROGRAMS, PROGRAMS } from '../src/host/requirements/programs.ts'
import { runCommand } from '../src/host/run-command.ts'
import { addToToolPath } from '../src/host/search-path.ts'
import { temporaryDirectory } from '../src/image/testing/image-fixtures.ts'
import { carriedSet } from './carried-programs.ts'
import { downloadObstacle } from './debian-packages.ts'

const reason = downloadObstacle()
const test = testUnless(reason === undefined ? undefined : { need: 'debian', reason })

function filesOf(assets: Readonly<Record<string, string>>) {
  const manifest = JSON.parse(readFileSync(assets[MANIFEST_ASSET], 'utf8'))
  return { ...manifest, read: (path) => readFileSync(assets[ASSET_PREFIX + path]) }
}

test('every carried program runs with only the carried libraries, and has its licence', async (t) => {
  const { assets, packages, licencesPath } = carriedSet(process.arch)
  const files = filesOf(assets)
  await using root = await temporaryDirectory()
  for (const program of ALL_PROGRAMS.filter(({ carried }) => carried !== undefined)) {
    // A directory of its own shows that the program's list of files is complete.
    const directory = new ProgramDirectory(join(root.path, program.name))
    await directory.add(files, program, { mayUseReserve: true })
    for (const command of program.carried) {
      const path = join(linksPath(directory.path), command)
      const script = 'export LD_DEBUG=libs; . "$0"'
      const { stderr } = await runCommand(['sh', '-c', script, path, '--help'])
      const libraries = stderr.match(/(?<=calling init: )\S+/g) ?? []
      t.true(
        libraries.some((library) => library.startsWith(directory.path)),
        command,
      )
      t.deepEqual(
        libraries.filter((library) => !library.startsWith(directory.path)),
        [],
        command,
      )
      if ((program.minimum ?? program.bug) === undefined) continue
      t.is(await readVersion(program, path), files.programs[program.name].version)
    }
  }
  const licences = readFileSync(licencesPath, 'utf8')
  for (const { name, version } of packages)
    t.true(licences.includes(`= ${name} ${version} =`), name)
  t.regex(licences, /GNU GENERAL PUBLIC LICENSE\s+Version 2/)
})

test('the debug image that is made from the carried BusyBox needs nothing from the host', async (t) => {
  const files = filesOf(carriedSet(process.arch).assets)
  await using root = await temporaryDirectory()
  const directory = new ProgramDirectory(join(root.path, 'programs'))
  await directory.add(files, PROGRAMS.busybox, { mayUseReserve: true })
  using _searched = addToToolPath(linksPath(directory.path))
  const layer = await busyboxLayer(join(linksPath(directory.path), 'busybox'))
  execFileSync('tar', ['-xC', root.path], { input: layer })
  const script = 'which ps ls cat nslookup nc wget ping ip | wc -l'
  const enter = ['unshare', '--map-root-user', `--root=${root.path}`]
  t.like(await runCommand([...enter, '/bin/sh', '-c', script]), { stdout: '8\n', stderr: '' })
})
