# OpenSSH has no image on Docker Hub. This is what people build: root logs in with a key in /root/.ssh/authorized_keys.
tags=(sshd:latest)
packages=(openssh-server openssh-client openssh-sftp-server)
config='"Cmd": ["sh", "-c", "ssh-keygen -A && exec /usr/sbin/sshd -D -e"], "Env": ['$PATH_VARIABLE'], "ExposedPorts": { "22/tcp": {} }'

prepare() {
  add_user sshd 100 /run/sshd
  install -d run/sshd
  printf 'HostKey /etc/ssh/ssh_host_ed25519_key\nSubsystem sftp /usr/lib/openssh/sftp-server\n' >etc/ssh/sshd_config
}
