/** `skein volume backup` and `restore` */
import type { Command } from '../parser/command.ts'
import { OUTPUT_FLAG, saveArchive } from '../client/save-archive.ts'
import { archive } from './image/image.ts'

function filesOf(volume: string | undefined): string {
  return `/skein/volumes/${encodeURIComponent(volume ?? '')}/files`
}

/** `volume backup` */
export const backup: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Save the files of a volume to a tar archive (streamed to STDOUT by default)',
  minimum: 1,
  maximum: 1,
  flags: [
    OUTPUT_FLAG,
    {
      name: 'no-pause',
      kind: 'boolean',
      help: 'Let containers write meanwhile: files may not fit each other',
    },
  ],
  async run({ client, console }, given) {
    const query = given.flag('no-pause') ? {} : { pause: '1' }
    const files = client.download(filesOf(given.positionals[0]), query)
    await saveArchive(console, given.text('output'), files)
    return 0
  },
}

/** `volume restore` */
export const restore: Command = {
  usage: '[OPTIONS] VOLUME',
  short: 'Replace all files of a volume with those of a tar archive, plain or compressed',
  minimum: 1,
  maximum: 1,
  flags: [
    { name: 'input', short: 'i', kind: 'string', help: 'Read from a file, instead of STDIN' },
  ],
  async run({ client, console }, given) {
    const [name = ''] = given.positionals
    const source = await archive('restore', given.text('input'))
    // The answer is empty.
    await client.upload(filesOf(name), source).next()
    console.write(`${name}\n`)
    return 0
  },
}
