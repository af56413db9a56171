read -r version </app/version
printf 'Content-Length: %d\r\n\r\n%s' ${#version} "$version"
