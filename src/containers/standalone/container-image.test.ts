import test from 'ava'
import { MEDIA_TYPES } from '../../image/oci/oci-document.ts'
import { Layout, dockerArchive, temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { baseLayer, load, open } from '../../image/testing/store-helpers.ts'
import { formatPlatform, hostPlatform } from '../../image/oci/platform.ts'
import { prepareImage } from './container-image.ts'

const FOREIGN = { os: 'linux', architecture: 's390x' }

test('a container is created only if its image runs as the requested platform', async (t) => {
  await using directory = await temporaryDirectory()
  await using images = await open(directory.path)
  const layout = new Layout()
  const layers = [{ blob: baseLayer, tar: baseLayer, type: MEDIA_TYPES.layer }]
  const variants = [FOREIGN, hostPlatform()].map((platform) => {
    return { ...layout.image(layers, { platform }), platform }
  })
  const annotations = { 'io.containerd.image.name': 'docker.io/library/multi:1' }
  await load(images, layout.tar([{ ...layout.index(variants), annotations }]))
  await load(images, dockerArchive(['single:1'], [baseLayer], { platform: FOREIGN }))
  const { signal } = new AbortController()
  const prepare = (name: string, platform?: string) =>
    prepareImage(images, { ContainerSpec: { Image: name } }, { signal, platform })

  const host = formatPlatform(hostPlatform())
  t.deepEqual(await prepare('multi:1', host), await prepare('multi:1'))
  t.deepEqual(await prepare('single:1', 's390x'), await prepare('single:1'))
  await t.throwsAsync(prepare('multi:1', 'linux/s390x'), {
    code: 'INVALID_ARGUMENT',
    message: new RegExp(`runs as ${host} on this node, not as linux/s390x`),
  })
  await t.throwsAsync(prepare('single:1', host), { message: /runs as linux\/s390x/ })
  await t.throwsAsync(prepare('absent:1', 'no/'), { message: /expected a form such as/ })
})
