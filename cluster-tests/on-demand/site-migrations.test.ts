/** A site that was offline during a deployment runs its migration before its new version. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { SITES_NEEDS, Sites } from '../harness/sites.ts'

function deploy(swarm: Sites, version: string, migration: string) {
  const labels = { 'skein.replicas-per-site': '1' }
  const migrate = {
    image: 'hello:1',
    environment: { SITE: '{{index .Node.Labels "skein.site"}}' },
    command: ['sh', '-c', migration],
    deploy: { mode: 'replicated-job', labels, restart_policy: { condition: 'none' } },
  }
  const till = {
    image: 'hello:1',
    environment: { VERSION: version, SERVICE: 'till', NODE: '{{.Node.Hostname}}', TASK: '' },
    depends_on: { migrate: { condition: 'service_completed_successfully' } },
    deploy: { labels, update_config: { monitor: '1s' } },
  }
  const file = join(swarm.directory, 'shop.yml')
  writeFileSync(file, JSON.stringify({ services: { migrate, till } }))
  return swarm.ok('stack', 'deploy', '-c', file, 'shop')
}

function versions(swarm: Sites) {
  return swarm.containers('till').map(({ node, env }) => `${node}: ${env.get('VERSION')}`)
}

testRequiring(...SITES_NEEDS)(
  'a returning site keeps its version if its migration fails',
  async (t) => {
    await using swarm = await Sites.formed({ sites: { north: 1, south: 1 } })
    await deploy(swarm, '1', 'true')
    const pid = swarm.containers('till')[1].pid

    swarm.setUplink('south', 'down')
    await swarm.untilOutput(/south1 +Down/, 'node', 'ls')
    await deploy(swarm, '2', 'test $$SITE != south')
    swarm.setUplink('south', 'up')
    const status = await swarm.untilOutput(/non-zero exit/, 'status')
    t.log(status.input)
    t.regex(status.input, /south/)
    t.deepEqual(versions(swarm), ['north1: 2', 'south1: 1'])
    t.is(swarm.containers('till')[1].pid, pid)

    await deploy(swarm, '2', 'true')
    await until('the new version at both sites', () => {
      return Promise.resolve(versions(swarm).join() === 'north1: 2,south1: 2')
    })
  },
)
