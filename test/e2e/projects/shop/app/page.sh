read -r version </app/version
printf 'Connection: close\r\nContent-Length: %d\r\n\r\n%s' ${#version} "$version"
