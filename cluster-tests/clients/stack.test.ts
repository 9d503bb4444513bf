/**
 * Deploys one stack alternately with `skein` and the unmodified docker CLI, and checks that no task
 * is replaced.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { docker } from '../harness/docker.ts'
import { TestSwarm } from '../harness/swarm.ts'

const STACK = `
version: "3.8"
services:
  web:
    image: hello:1
    depends_on: [db]
    ports: ["8037:80"]
    networks: {front: {aliases: [www]}}
    environment: {A: 1, B: two}
    configs: [{source: site, target: /etc/site, mode: 0440}]
    volumes: ["data:/data", "/srv:/srv:ro"]
    cap_drop: [NET_RAW]
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy:
      replicas: 2
      labels: {a: b}
      restart_policy: {condition: any, delay: 1s}
      resources: {limits: {memory: 64M}}
      update_config: {order: start-first}
  db:
    image: hello:1
    secrets: [key]
    healthcheck: {test: "true", interval: 1s}
networks:
  front: {attachable: true}
  default: {labels: {x: z}}
volumes:
  data:
configs:
  site: {file: ./site.ini}
secrets:
  key: {file: ./site.ini}
`

testRequiring('docker').serial('skein and docker deploy and remove the same stack', async (t) => {
  await using swarm = new TestSwarm(1, 37)
  await swarm.start()
  await swarm.form(1)
  await swarm.loadImage()
  const daemon = swarm.node(0)
  const file = join(swarm.directory, 'stack.yml')
  await writeFile(file, STACK)
  await writeFile(join(swarm.directory, 'site.ini'), 'a = b\n')
  const taskIds = async (): Promise<string[]> =>
    (await swarm.running(daemon)).map((task) => task.ID).toSorted()

  const output = await skeinOk(daemon, 'stack', 'deploy', '-c', file, 'shop')
  t.regex(
    output,
    /Creating service shop_db\n[^]*Waiting for service shop_db[^]*Creating service shop_web\n/,
  )
  const before = await taskIds()
  t.is(before.length, 3)

  const deployed = await docker(daemon, 'stack', 'deploy', '--detach', '-c', file, 'shop')
  t.is(deployed.code, 0, deployed.stderr)
  await skeinOk(daemon, 'stack', 'deploy', '--resolve-image', 'changed', '-c', file, 'shop')
  t.deepEqual(await taskIds(), before)

  await skeinOk(daemon, 'stack', 'rm', 'shop')
  t.is(
    (await docker(daemon, 'network', 'ls', '-q', '-f', 'label=com.docker.stack.namespace')).stdout,
    '',
  )
  t.is((await docker(daemon, 'stack', 'ls', '--format', '{{.Name}}')).stdout, '')
})
