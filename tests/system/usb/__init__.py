"""The code of `script/check usb-disk`: a virtual machine whose USB disks come and go."""
