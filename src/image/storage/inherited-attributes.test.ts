import { chmodSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import test from 'ava'
import { inheritedAttributes } from './inherited-attributes.ts'
import { temporaryDirectory } from '../testing/image-fixtures.ts'

test('a directory without an archive entry inherits from the nearest lower layer', async (t) => {
  await using temporary = await temporaryDirectory()
  /** Creates a layer with the given directory modes. Mode 0 means "no archive entry". */
  const layer = (name: string, modes: Readonly<Record<string, number>>) => {
    const directory = `${temporary.path}/${name}`
    for (const [path, mode] of Object.entries(modes)) {
      mkdirSync(`${directory}/${path}`, { recursive: true })
      chmodSync(`${directory}/${path}`, mode === 0 ? 0o755 : mode)
    }
    const implied = Object.keys(modes).filter((path) => modes[path] === 0)
    return { directory, implied }
  }
  const base = layer('0', { tmp: 0o1777, home: 0o755, 'home/web': 0o700, gone: 0o711, link: 0o711 })
  const middle = layer('1', { tmp: 0, 'home/web': 0o750, own: 0 })
  const top = layer('2', { tmp: 0, home: 0, 'home/web': 0, gone: 0, link: 0, new: 0 })
  writeFileSync(`${middle.directory}/gone`, 'now a file')
  symlinkSync('/', `${middle.directory}/link`)
  const found = inheritedAttributes([base, middle, top])
  t.deepEqual(
    found.map(({ path, mode }) => [path, mode.toString(8)]),
    [
      ['tmp', '1777'],
      ['home', '755'],
      ['home/web', '750'],
    ],
  )
  t.deepEqual(inheritedAttributes([base, layer('3', { tmp: 0 }), layer('4', { tmp: 0o755 })]), [])
})
