/** Compares jobs, updates and rollbacks, and how the docker CLI waits for them. */
import { until } from '../../scripts/daemon-process.ts'
import { IMAGE } from '../harness/swarm.ts'
import { comparison } from './comparison.ts'
import type { Engine } from './engine.ts'

const compare = comparison('services', { swarm: true })

const QUICK = '--stop-grace-period 0s --update-monitor 1s --rollback-monitor 1s'

/** Stays up unless `CRASH` is set. */
const PROGRAM = 'test -z "$CRASH" || exit 3; exec sleep 1000'

interface TaskJson {
  readonly Slot?: number
  readonly DesiredState: string
  readonly Status: { readonly State: string; readonly Err?: string }
}

/**
 * Runs `docker service …`, and records its exit code, errors and last line. The lines before it
 * depend on when the CLI polls. So does a closing `rollback:` line, which the CLI prints only if it
 * sees the completed rollback before it sees the running task.
 */
async function checkWait(engine: Engine, line: string, script?: string): Promise<void> {
  const program = script === undefined ? [] : ['--no-resolve-image', IMAGE, 'sh', '-c', script]
  const { code, stdout, stderr } = await engine.docker('service', ...line.split(' '), ...program)
  const lines = stdout.trim().split('\n')
  const last =
    code === 0 ? lines.findLast((text) => !text.startsWith('rollback:'))?.trim() : undefined
  // dockerd leaks its internal gRPC error prefix, which means nothing to users.
  const errors = stderr.replace(/rpc error: code = \w+ desc = /, '')
  engine.record(`docker service ${line}`, { code, last, errors })
}

/** Records the lines that `docker service …` prints, sorted. */
async function checkLines(engine: Engine, ...args: readonly string[]): Promise<void> {
  const output = await engine.ok('service', ...args)
  const lines = output.replaceAll(/\b[0-9a-z]{25}\b/g, 'ID').split('\n')
  engine.record(`docker service ${args.join(' ')}`, lines.toSorted())
}

/** Waits until the service has no task that is still changing, and records its tasks. */
async function checkTasks(engine: Engine, name: string): Promise<void> {
  const path = `/tasks?filters=${encodeURIComponent(JSON.stringify({ service: [name] }))}`
  const tasks = await until(`the tasks of ${name} to settle`, async () => {
    const all = (await engine.request('GET', path)).body as readonly TaskJson[]
    const isSettled = all.every(({ DesiredState: desired, Status: { State: state } }) => {
      return state === desired || (desired === 'shutdown' && ['complete', 'failed'].includes(state))
    })
    return isSettled && all.length > 0 ? all : undefined
  })
  const summaries = tasks.map(({ Slot, DesiredState, Status }) =>
    JSON.stringify([Slot, DesiredState, Status.State, Status.Err]),
  )
  engine.record(`tasks of ${name}`, summaries.toSorted())
}

async function checkUpdateStatus(engine: Engine, name: string, state: string): Promise<void> {
  const inspect = (format: string): Promise<string> =>
    engine.ok('service', 'inspect', '--format', format, name)
  await until(`${name} to reach ${state}`, async () => {
    return (await inspect('{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}')) === state
  })
  const format = '{{.UpdateStatus.Message}} {{.Spec.TaskTemplate.ContainerSpec.Env}}'
  engine.record(`status of ${name} in ${state}`, await inspect(format))
}

compare(
  'jobs complete, and can be listed, filtered and run again',
  async (engine) => {
    const job = '--mode replicated-job --replicas 3 --max-concurrent 2 --env SLOT={{.Task.Slot}}'
    await checkWait(engine, `create --name job ${job}`, 'echo $SLOT')
    await checkTasks(engine, 'job')
    await checkLines(engine, 'ps', '--format', '{{.Name}} {{.DesiredState}}', 'job')
    // The task in slot 0 is named after its node's ID, which may also start with a 2.
    const args = ['service', 'ps', '--format', '{{.Name}}', '--filter', 'name=job.2', 'job']
    const matches = (await engine.ok(...args)).split('\n')
    engine.record(
      `docker ${args.join(' ')}`,
      matches.filter((name) => !/\.2[0-9a-z]{24}$/.test(name)),
    )
    await checkLines(engine, 'logs', '--raw', 'job')
    const names = await engine.ok(
      'service',
      'ps',
      '--format',
      '{{.Name}}.{{.ID}}',
      '--no-trunc',
      'job',
    )
    for (const name of names.split('\n').toSorted()) {
      const { code } = await engine.docker('container', 'inspect', name)
      engine.record('the name in service ps refers to a container', code)
    }
    await checkWait(engine, 'scale job=1')
    await checkWait(engine, 'create --name everywhere --mode global-job', 'true')
    await checkTasks(engine, 'everywhere')
    await checkLines(engine, 'ls', '--format', '{{.Name}} {{.Mode}} {{.Replicas}}')
    await checkWait(engine, 'scale everywhere=2')
  },
  {
    'docker service logs --raw job': {
      reason: '`{{.Task.Slot}}` counts from 1 in a job, instead of being the node ID in one task.',
      skein: ['1', '2', '3'],
    },
  },
)

compare('tasks that the restart policy does not restart stay ended', async (engine) => {
  const once = '--detach --restart-delay 0s --restart-condition'
  await checkWait(engine, `create --name finishes ${once} on-failure`, 'true')
  await checkWait(engine, `create --name fails ${once} none`, 'exit 2')
  await checkWait(engine, `create --name job --mode replicated-job ${once} none`, 'exit 2')
  for (const name of ['finishes', 'fails', 'job']) {
    await until(`${name} to end`, async () => {
      const states = await engine.ok('service', 'ps', '--format', '{{.CurrentState}}', name)
      return /^(Complete|Failed)/m.test(states)
    })
    await checkTasks(engine, name)
  }
  await checkLines(engine, 'ls', '--format', '{{.Name}} {{.Replicas}}')
})

compare('a failed update is paused or rolled back (long)', async (engine) => {
  await checkWait(engine, `create --name web ${QUICK} --restart-delay 1m`, PROGRAM)
  await checkWait(engine, 'rollback web')
  const crash = 'update --no-resolve-image --update-monitor 1m --env-add CRASH=1'
  await checkWait(engine, `${crash} web`)
  await checkUpdateStatus(engine, 'web', 'paused')
  await checkWait(engine, 'rollback web')
  await checkUpdateStatus(engine, 'web', 'rollback_completed')
  await checkWait(engine, `${crash} --update-failure-action rollback web`)
  await checkUpdateStatus(engine, 'web', 'rollback_completed')
  await checkLines(engine, 'ls', '--format', '{{.Name}} {{.Replicas}}')
})

compare(
  'a task that cannot be placed says why',
  async (engine) => {
    const flags = { memory: '--reserve-memory 900T', label: '--constraint node.labels.disk==ssd' }
    for (const [name, flag] of Object.entries(flags)) {
      await checkWait(engine, `create --detach --name ${name} ${flag}`, 'true')
      const error = await until(`${name} to have an error`, async () => {
        const text = await engine.ok('service', 'ps', '--no-trunc', '--format', '{{.Error}}', name)
        return text === '' ? undefined : text
      })
      engine.record(`error of ${name}`, error)
    }
  },
  {
    'error of memory': {
      reason: 'The error names the resource.',
      skein: /insufficient resources on 1 node: cannot reserve 900TiB of memory/,
    },
  },
)
