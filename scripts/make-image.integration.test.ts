import { execFileSync } from 'node:child_process'
import { createReadStream, existsSync } from 'node:fs'
import test from 'ava'
import { testRequiring } from '../src/base/testing/needs.ts'
import { toArray, temporaryDirectory } from '../src/image/testing/image-fixtures.ts'
import { open } from '../src/image/testing/store-helpers.ts'
import { makeDemoImage } from './make-image.ts'

for (const from of ['busybox', 'node'] as const) {
  test(`the demo image built from ${from} can be loaded`, async (t) => {
    await using directory = await temporaryDirectory()
    const { path } = directory
    const output = `${path}/demo.tar`
    const image = await makeDemoImage({ output, tag: 'web:1', from })
    await using store = await open(`${path}/store`)
    t.deepEqual(await toArray(store.load(createReadStream(output))), ['Loaded image: web:1'])
    const ready = await store.ensure('web:1')
    t.is(ready.digest, image.digest)
    t.true(existsSync(`${ready.layerDirectories[0] ?? ''}/bin/serve`))
  })
}

testRequiring('skopeo')(
  'skopeo reads the demo image as a Docker and as an OCI archive',
  async (t) => {
    await using directory = await temporaryDirectory()
    const output = `${directory.path}/demo.tar`
    await makeDemoImage({ output, tag: 'web:1' })
    for (const format of ['oci-archive', 'docker-archive']) {
      const raw = execFileSync('skopeo', ['inspect', '--config', `${format}:${output}`]).toString()
      t.regex(raw, /bin\/serve/, format)
    }
  },
)
