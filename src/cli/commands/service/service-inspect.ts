/** `skein service inspect` */
import { SwarmApi } from '../../../client/swarm-api.ts'
import { serviceText } from '../../output/service-text.ts'
import type { Command } from '../../parser/command.ts'
import { INSPECT_FLAGS, PRETTY_FLAG, inspectAll } from '../inspect.ts'

export const inspect: Command = {
  usage: '[OPTIONS] SERVICE [SERVICE...]',
  short: 'Display detailed information on one or more services',
  minimum: 1,
  flags: [...INSPECT_FLAGS, PRETTY_FLAG],
  run(context, args) {
    const api = new SwarmApi(context.client)
    return inspectAll(context, args, {
      load: (reference) => api.service(reference, { insertDefaults: 'true' }),
      missing: (reference) => `Error: no such service: ${reference}`,
      text: serviceText,
    })
  },
}
