# The settings for machines without KVM. Vagrant reads them from its home directory, before deploy/Vagrantfile.
Vagrant.configure('2') do |config|
  # An emulated CPU takes its time.
  config.vm.boot_timeout = 900
  config.ssh.connect_timeout = 60
  config.vm.provider :libvirt do |libvirt|
    libvirt.driver = 'qemu'
    libvirt.cpu_mode = 'custom'
    libvirt.cpu_model = 'qemu64'
  end
end
