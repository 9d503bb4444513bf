/**
 * Collects a swarm's state for diagnosis. It has no code in the daemon, so it also works with older
 * releases. Three things keep secrets out: requests have read-only access, allow-lists select the
 * fields, and `cli/redactor.ts` masks messages. A hidden value becomes a numbered placeholder,
 * because a hash would let the reader test guesses. If you allow a field whose value users choose,
 * give it a canary in `cluster-tests/security/support-bundle.test.ts`.
 *
 * Known weaknesses: a secret that is used as a name, a path or a tag is kept. In messages, only
 * known patterns and the values that this bundle has hidden are masked. That excludes environment
 * variables, the values of removed services, and values that a message has encoded or split.
 */
import type { CliFeature } from '../../cli/feature.ts'

export const supportBundle: CliFeature = {
  commands: {
    'support-bundle': {
      short: 'Write a file for remote diagnosis, without secrets',
      load: async () => (await import('./cli/support-bundle.ts')).supportBundle,
    },
  },
}
