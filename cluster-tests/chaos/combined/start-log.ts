/**
 * A web server on the LAN to which containers report before they serve, or once their work is done.
 * They wait for its answer, so it has their true order, and also sees those that exit immediately.
 */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { SANDBOX_ADDRESS } from '../workloads.ts'

const PORT = 8099

export const REPORT_START = `trap 'exit 143' TERM
until wget -q -O /dev/null "http://${SANDBOX_ADDRESS}:${PORT}/$SERVICE/$VERSION/$NODE/$SLOT"
do sleep 1; done`

export interface Start {
  readonly service: string
  readonly version: string
  readonly node: string
  readonly slot: string
}

export class StartLog {
  readonly starts: Start[] = []

  async listen(): Promise<void> {
    const server = createServer(({ url = '' }, response) => {
      const [, service = '', version = '', node = '', slot = ''] = url.split('/')
      this.starts.push({ service, version, node, slot })
      response.end()
    })
    await once(server.listen(PORT, SANDBOX_ADDRESS), 'listening')
  }
}
