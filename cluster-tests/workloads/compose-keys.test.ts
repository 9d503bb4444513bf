/** The keys that only `skein deploy` applies reach real containers. */
import { readlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { skeinOk } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const containerTest = testRequiring('root', 'mounts', 'busybox').serial

const FILE = `
x-common: &common
  image: ${IMAGE}
  entrypoint: [sleep, "999"]
  network_mode: none
  stop_signal: SIGKILL
  deploy: {update_config: {monitor: 1ms}}
services:
  migrate: {image: "${IMAGE}", entrypoint: ["true"], network_mode: none}
  once: {<<: *common, entrypoint: [echo, $WORD]}
  app:
    <<: *common
    depends_on: {migrate: {condition: service_completed_successfully}}
    environment: {TEXT: "{{ value }}"}
    shm_size: 3m
    tmpfs: ["/scratch:size=2m,uid=7"]
    security_opt: ["no-new-privileges:true"]
    group_add: [44]
    cpuset: "0"
  monitor:
    <<: *common
    profiles: [tools]
    pid: host
    ipc: host
    uts: host
    security_opt: [systempaths=unconfined]
secrets:
  unused: {file: missing}
`

containerTest(
  'Compose keys apply, and a container that exits with 0 is not a failure',
  async (t) => {
    await using swarm = new TestSwarm(1, 177)
    await swarm.start()
    await swarm.form(1)
    await swarm.loadImage()
    const [node, file] = [swarm.node(0), join(swarm.directory, 'compose.yaml')]
    const run = (name: string, script: string): Promise<string> =>
      skeinOk(node, 'exec', `s_${name}.1`, 'sh', '-c', script)

    writeFileSync(file, FILE.replace('$WORD', 'first'))
    await skeinOk(node, 'deploy', '--profile', 'tools', '-c', file, 's')
    const app = await run('app', 'echo "$TEXT"; cat /proc/mounts /proc/1/status')
    t.regex(app, /^\{\{ value \}\}$/m)
    t.regex(app, / \/dev\/shm .*size=3072k/)
    t.regex(app, / \/scratch .*size=2048k.*uid=7/)
    t.regex(app, /^NoNewPrivs:\t1$/m)
    t.regex(app, /^Groups:.*\b44\b/m)
    t.regex(app, /^Cpus_allowed_list:\t0$/m)
    t.regex(app, / \/proc\/sys /)

    // The monitor's profile is off now, which is no reason to prune it.
    writeFileSync(file, FILE.replace('$WORD', 'second'))
    await skeinOk(node, 'deploy', '--prune', '-c', file, 's')
    const logs = await skeinOk(node, 'service', 'logs', '--raw', 's_once')
    t.deepEqual(logs.trim().split('\n').toSorted(), ['first', 'second'])
    const monitor = await run('monitor', 'ls -l /proc/self/ns; cat /proc/mounts')
    for (const kind of ['pid', 'ipc', 'uts']) {
      t.true(monitor.includes(readlinkSync(`/proc/self/ns/${kind}`)), kind)
    }
    t.notRegex(monitor, / \/proc\/sys /)
  },
)
