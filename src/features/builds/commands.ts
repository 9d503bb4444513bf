import type { CliFeature } from '../../cli/feature.ts'

export const builds: CliFeature = {
  commands: {
    build: {
      short: 'Build an image from a Dockerfile',
      load: async () => (await import('./cli/build.ts')).build,
    },
  },
  groups: {
    builder: {
      short: 'Manage builds',
      entries: {
        prune: {
          short: 'Remove the build cache of this node',
          load: async () => (await import('./cli/prune.ts')).prune,
        },
      },
    },
  },
  subcommands: {
    image: {
      build: {
        short: 'Build an image from a Dockerfile',
        load: async () => (await import('./cli/build.ts')).build,
      },
    },
  },
  doctorChecks: [
    {
      name: 'builds',
      order: 1,
      run: async (name) => (await import('./doctor-check.ts')).checkBuilds(name),
    },
  ],
  async prepareBuilds(context, stack, { builder, quiet }) {
    const { chooseBuilder } = await import('./cli/image-builder.ts')
    const { StackBuilds } = await import('./cli/stack-builds.ts')
    return new StackBuilds(context, stack, { ...(await chooseBuilder(context, builder)), quiet })
  },
  async purge(dataDirectory) {
    const { buildDirectory } = await import('./feature.ts')
    const { removeBuildCgroup } = await import('./buildah/cgroup.ts')
    await removeBuildCgroup(buildDirectory(dataDirectory))
  },
}
