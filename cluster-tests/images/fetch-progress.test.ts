/** Tests how both CLIs show an image that crosses a slow link. */
import { randomBytes } from 'node:crypto'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, skeinOk, until } from '../../scripts/daemon-process.ts'
import { makeDemoImage } from '../../scripts/make-image.ts'
import { docker } from '../harness/docker.ts'
import { TestSwarm } from '../harness/swarm.ts'

const PROGRESS = String.raw`[\d.]+[kM]?B of [\d.]+MB from n1`

testRequiring('docker', 'busybox')(
  'a rate-limited fetch shows its bytes and source wherever tasks are listed',
  async (t) => {
    // Apply the limit to all of 127.0.0.0/8, because on loopback the node that accepts a connection
    // sees 127.0.0.1 as the source address.
    const env = { SKEIN_IMAGE_RATE: '127.0.0.0/8=100k,registry=1M' }
    await using swarm = new TestSwarm(2, 165, [{}, { env }])
    await swarm.start()
    await swarm.form(1)
    await swarm.tolerateSlowStarts()
    const [manager, worker] = [swarm.node(0), swarm.node(1)]
    t.regex(await skeinOk(worker, 'info'), /\n Image Rate: 127\.0\.0\.0\/8=100k, registry=1M\n/)
    const output = join(swarm.directory, 'large.tar')
    await makeDemoImage({ output, tag: 'large:1', content: randomBytes(12_000_000) })
    await skeinOk(manager, 'image', 'load', '--input', output)
    const flags = ['--name=web', '--constraint=node.role==worker']
    await skeinOk(manager, 'service', 'create', '--detach', ...flags, 'large:1')

    const fetching = new RegExp(`fetching image: ${PROGRESS}`)
    await until('the progress', async () => fetching.test(await skeinOk(manager, 'ps')))
    t.regex(await skeinOk(manager, 'service', 'ps', 'web'), fetching)
    t.regex(await skeinOk(manager, 'node', 'ps', 'n2'), fetching)
    t.regex(
      (await docker(manager, 'service', 'ps', 'web')).stdout,
      /"[\d.]+[kM]?B\/[\d.]+MB from n1"/,
    )

    const format = '--format={{.CurrentState}}|{{.Error}}'
    t.regex(await skeinOk(manager, 'service', 'ps', format, 'web'), /^Preparing [\w ]+ ago\|$/m)
    const [task] = (await api(manager.socket, 'GET', '/tasks')) as object[]
    t.like(task, { Status: { Err: undefined }, SkeinImageFetch: { Sources: ['n1'] } })
  },
)
