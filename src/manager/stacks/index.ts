/**
 * The leader's side of stacks. Begin with `releases/`: `planning/` decides the steps of a release, `running/` executes
 * them, and `verifying/` checks the new tasks.
 *
 * - `images/` tracks the images of releases, and `tags/` the versions of their tags.
 * - `git/` has the repositories that stacks follow, with their branches and previews.
 * - `runs/` has the one-off tasks of `stack run` and `compose run`.
 * - `stops/` records `stop`, `start` and `restart`, and orders them by `depends_on`.
 */
export {}
