import type { CliFeature } from '../../cli/feature.ts'

export const floatingIp: CliFeature = {
  subcommands: {
    node: {
      'floating-ips': {
        short: 'List floating addresses and the nodes that hold them',
        load: async () => (await import('./cli/list.ts')).list,
      },
    },
  },
  doctorChecks: [
    {
      name: 'floating IPs',
      order: 4,
      run: async (name, _clock, dataDirectory) =>
        (await import('./doctor-check.ts')).checkKeepalived(name, dataDirectory),
    },
  ],
  async purge(dataDirectory, clock) {
    await (await import('./keepalived.ts')).stopAll(clock, dataDirectory)
  },
}
