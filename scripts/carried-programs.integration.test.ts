/** Runs the real programs from Debian, as a node would unpack them. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { testUnless } from '../src/base/testing/needs.ts'
import { ASSET_PREFIX, MANIFEST_ASSET } from '../src/host/carried/manifest.ts'
import { ProgramDirectory, linksPath } from '../src/host/carried/program-directory.ts'
import { readVersion } from '../src/host/requirements/installed.ts'
import { ALL_PROGRAMS } from '../src/host/requirements/programs.ts'
import { runCommand } from '../src/host/run-command.ts'
import { temporaryDirectory } from '../src/image/testing/image-fixtures.ts'
import { carriedSet } from './carried-programs.ts'
import { downloadObstacle } from './debian-packages.ts'

const reason = downloadObstacle()
const test = testUnless(reason === undefined ? undefined : { need: 'debian', reason })

test('every carried program runs with only the carried libraries, and has its licence', async (t) => {
  const { assets, packages, licencesPath } = carriedSet(process.arch)
  const manifest = JSON.parse(readFileSync(assets[MANIFEST_ASSET], 'utf8'))
  const files = { ...manifest, read: (path) => readFileSync(assets[ASSET_PREFIX + path]) }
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
      t.is(await readVersion(program, path), manifest.programs[program.name].version)
    }
  }
  const licences = readFileSync(licencesPath, 'utf8')
  for (const { name, version } of packages)
    t.true(licences.includes(`= ${name} ${version} =`), name)
  t.regex(licences, /GNU GENERAL PUBLIC LICENSE\s+Version 2/)
})
