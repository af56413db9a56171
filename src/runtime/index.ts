/**
 * What one machine needs to run a container. It knows nothing of networks, tasks or the cluster. `src/engine` joins it
 * with the overlay.
 *
 * A container gets its image from `registry/` and `image/`, its root file system from `layers/`, its volumes from
 * `volume/`, and its OCI spec from `spec/`. `container/` starts conmon and crun, and `log/` reads the output.
 *
 * Files that a container or an image can write are hostile. Only `tree/` opens them, and programs that read them run in
 * `confined/`. Volumes may hang, so only `file-jobs/` makes system calls on them.
 */
export {}
