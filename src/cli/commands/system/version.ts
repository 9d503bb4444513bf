/** `skein version` */
import { arch, platform } from 'node:os'
import { printableData } from '../../../base/printable.ts'
import { OBJECT_FORMAT_FLAG } from '../../parser/command.ts'
import type { Command } from '../../parser/command.ts'
import { API_VERSION } from '../../client/connection.ts'
import { packageVersion } from '../../../host/program-files.ts'
import { printObject } from '../inspect.ts'

/** `version` */
export const version: Command = {
  usage: '[OPTIONS]',
  short: 'Show the Skein version information',
  minimum: 0,
  maximum: 0,
  flags: [OBJECT_FORMAT_FLAG],
  async run(context, given) {
    const { client, console } = context
    const own = ownVersion()
    // It is there without a daemon, too.
    if (!given.has('format')) console.write(`Client:\n${lines(clientFacts(own), 1)}`)
    const server = ownNames((await client.get('/version')) as VersionJson)
    if (await printObject(context, given, { Client: own, Server: server })) return 0
    const { Platform, Components } = printableData(server)
    console.write(`\nServer: ${Platform.Name}\n${Components.map(section).join('')}`)
    return 0
  },
}

/** What is read of `GET /version`. */
interface VersionJson {
  readonly Version: string
  /** Absent: that of release 0.1.0, whose `Version` is its own. */
  readonly SkeinVersion?: string
  readonly Platform: { readonly Name: string }
  readonly Components: readonly {
    readonly Name: string
    readonly Version: string
    readonly Details: Readonly<Record<string, string>>
  }[]
}

/** The daemon says Docker's version where Docker's clients look; here Skein's is asked for. */
function ownNames(server: VersionJson): VersionJson {
  const { SkeinVersion: Version } = server
  if (Version === undefined) return server
  const Components = server.Components.filter(({ Name }) => Name !== 'skein').map((one) =>
    one.Name === 'Engine' ? { ...one, Version } : one,
  )
  return { ...server, Version, Components }
}

type Facts = readonly (readonly [name: string, value: string])[]

function ownVersion(): Readonly<
  Record<'Version' | 'ApiVersion' | 'NodeVersion' | 'Os' | 'Arch', string>
> {
  return {
    Version: packageVersion(),
    ApiVersion: API_VERSION,
    NodeVersion: process.version,
    Os: platform(),
    Arch: GO_ARCHITECTURES[arch()] ?? arch(),
  }
}

/** Docker's clients print Go's names of architectures. */
const GO_ARCHITECTURES: Readonly<Record<string, string>> = { x64: 'amd64', ia32: '386' }

function clientFacts(own: ReturnType<typeof ownVersion>): Facts {
  return [
    ['Version', own.Version],
    ['API version', own.ApiVersion],
    ['Node version', own.NodeVersion],
    ['OS/Arch', `${own.Os}/${own.Arch}`],
  ]
}

function section({
  Name: name,
  Version: text,
  Details: details,
}: VersionJson['Components'][0]): string {
  const facts: Facts = [
    ['Version', text],
    ...(name === 'Engine' ? engineFacts(details) : Object.entries(details)),
  ]
  return ` ${name}:\n${lines(facts, 2)}`
}

function engineFacts(details: Readonly<Record<string, string>>): Facts {
  return [
    ['API version', `${details['ApiVersion']} (minimum version ${details['MinAPIVersion']})`],
    ['Node version', (details['GoVersion'] ?? '').replace(/^node /, '')],
    ['OS/Arch', `${details['Os']}/${details['Arch']}`],
    ['Kernel version', details['KernelVersion'] ?? ''],
  ]
}

function lines(facts: Facts, indentation: number): string {
  return facts
    .map(
      ([name, value]) =>
        `${' '.repeat(indentation)}${`${name}:`.padEnd(VALUE_COLUMN - indentation)}${value}\n`,
    )
    .join('')
}

/** Where values stand, as with docker. */
const VALUE_COLUMN = 20
