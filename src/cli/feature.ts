import type { Clock } from '../base/clock.ts'
import type { ApiClient } from '../client/connection.ts'
import type { BuilderName } from './flags/builder-flag.ts'
import type { Entry, Group } from './parser/entry.ts'
import type { CommandContext } from './parser/command.ts'
import type { LoadedStack, Stack } from '../compose/load.ts'
import type { FeatureCheck } from '../setup/doctor/finding.ts'
import type { RolloutRelease } from '../setup/release-files.ts'
import type { ImageBuilds } from '../stack/deploy-context.ts'
import type { Arguments } from './parser/arguments.ts'

/**
 * What an optional feature adds to the CLI. Every run of `skein` loads it, so its file must import
 * everything except types lazily.
 */
export interface CliFeature {
  /** Top-level commands, such as `skein trace`. */
  readonly commands?: Readonly<Record<string, Entry>>
  /** New groups, such as `skein alert`. */
  readonly groups?: Readonly<Record<string, Group>>
  /** Commands for existing groups, by the name of the group, such as `copy` in `volume`. */
  readonly subcommands?: Readonly<Record<string, Group['entries']>>
  readonly doctorChecks?: readonly FeatureCheck[]
  /** Removes the feature's resources outside the data directory, for `skein daemon --purge`. */
  readonly purge?: (dataDirectory: string, clock: Clock) => Promise<void>
  /** Returns a client that uses a deploy key. It connects when it makes its first request. */
  readonly keyClient?: (
    context: Omit<CommandContext, 'client'>,
    options: { readonly key: string; readonly command: string },
  ) => Promise<ApiClient & AsyncDisposable>
  /** Prepares the builds of `skein stack deploy --build`. */
  readonly prepareBuilds?: (
    context: CommandContext,
    stack: LoadedStack,
    options: { readonly quiet: boolean; readonly builder: BuilderName | undefined },
  ) => Promise<ImageBuilds>
  /** Checks that `skein deploy --sign` can sign, and resolves to the function that does. */
  readonly prepareSigning?: (
    context: CommandContext,
    args: Arguments,
    images: { readonly stack: Stack; readonly builds: ImageBuilds | undefined },
  ) => Promise<() => Promise<void>>
  /** Runs `skein explain --to`. Resolves to the exit code. */
  readonly explainConnection?: (context: CommandContext, args: Arguments) => Promise<number>
  /** Upgrades the nodes to a release that another command supplies. Resolves to the exit code. */
  readonly rollOut?: (
    context: CommandContext,
    release: RolloutRelease,
    options: { readonly detach: boolean },
  ) => Promise<number>
}
