/** Measures how many bytes the leader sends per log entry to workers behind one metered link. */
import { randomBytes } from 'node:crypto'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { api, run, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { HostSwarm, TestHosts } from '../harness/hosts.ts'

const CONFIG_BYTES = 200_000

testRequiring('namespaces').serial(
  'the workers at a site share one copy of each log entry',
  async (t) => {
    using hosts = new TestHosts('skt-3', '172.31.99', 4)
    await using swarm = new HostSwarm(hosts)
    await swarm.start()
    await swarm.form(1)
    const [leader, workers] = [swarm.node(0), swarm.daemons.slice(1)]
    const label = async (text: string): Promise<void> => {
      for (const { options } of workers) {
        await skeinOk(leader, 'node', 'update', '--label-add', text, options.name)
      }
    }
    /**
     * Creates a config and returns how many copies of it the leader sends until all `recipients`
     * have it.
     */
    const countCopiesSent = async (recipients: readonly Daemon[]): Promise<number> => {
      const before = hosts.bytes(0, 'tx')
      const Name = randomBytes(8).toString('hex')
      // Store the name twice, because one occurrence may be split across two blocks of the log file.
      const Data = Buffer.concat([randomBytes(CONFIG_BYTES), Buffer.from(Name)]).toString('base64')
      await api(leader.socket, 'POST', '/configs/create', { Name, Data })
      for (const worker of recipients) {
        await until(`${worker.options.name} to have the config`, async () => {
          return (await run('grep', ['-rq', Name, `${worker.dataDirectory}/swarm`])).code === 0
        })
      }
      const sentBytes = hosts.bytes(0, 'tx') - before
      t.log(`${sentBytes} bytes for ${recipients.length} workers`)
      return sentBytes / CONFIG_BYTES
    }

    await label('skein.link=metered')
    t.true((await countCopiesSent(workers)) >= 3)
    await label('skein.site=buoy')
    // Retry, because on a busy machine TCP may retransmit data that is acknowledged late.
    await until('one copy for three workers', async () => (await countCopiesSent(workers)) < 1.5)
    await swarm.node(1).kill('SIGKILL')
    await until(
      'one copy for two workers',
      async () => (await countCopiesSent(workers.slice(1))) < 1.5,
    )
  },
)
