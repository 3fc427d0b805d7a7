//! A real web server, with files and with locations for unusual responses.

use std::{fs, net::TcpStream, path::Path, process::Command};

use harness::{Process, eventually, ports};

use super::tls::Certificate;

/// Starts nginx, and returns it with its ports for HTTP/1.1, HTTP/2, and a reverse proxy with TLS.
pub(crate) fn start_nginx(dir: &Path) -> (Process, [u16; 3]) {
    let root = dir.join("nginx");
    fs::create_dir_all(root.join("files/folder")).expect("the directory is writable");
    let content: Vec<u8> = (0..251).cycle().take(3 << 20).collect();
    fs::write(root.join("files/large"), content).expect("the directory is writable");
    fs::write(root.join("files/text"), "line\n".repeat(5000)).expect("the directory is writable");
    let Certificate { pem, key_pem, .. } = Certificate::issue(&["localhost"]);
    fs::write(root.join("tls.pem"), pem + &key_pem).expect("the directory is writable");
    let ports @ [http1, http2, tls] = [(); 3].map(|()| ports::free());
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|it| format!("{it}_temp_path tmp;"))
        .concat();
    let configuration = format!(
        r#"daemon off; master_process off; pid pid; events {{ worker_connections 2000; }}
        http {{
          access_log off; absolute_redirect off; {temporary}
          send_timeout 10m; # A slow reader can wait for its turn longer than the default minute.
          server {{
            listen 127.0.0.1:{http1} sndbuf=32k; listen 127.0.0.1:{http2} http2;
            root files; gzip on; gzip_types text/plain; dav_methods PUT; client_max_body_size 4m;
            location /echo {{ return 200 "$request_method $request_uri [$http_x_note] [$cookie_b]"; }}
            location /small {{ client_max_body_size 1k; return 200; }}
            location /login {{ return 401; }}
            location /empty {{ return 204; }}
            location /trailer {{ add_trailer x-sum 42; return 200 "part"; }}
            location /slow {{ limit_rate 1k; alias files/large; }}
          }}
          server {{
            listen 127.0.0.1:{tls} ssl http2; ssl_certificate tls.pem; ssl_certificate_key tls.pem;
            client_max_body_size 0;
            location / {{ proxy_pass http://127.0.0.1:{http1}; proxy_http_version 1.1; }}
          }}
        }}"#
    );
    fs::write(root.join("nginx.conf"), configuration).expect("the directory is writable");
    let mut command = Command::new("nginx");
    command.arg("-p").arg(&root).args(["-e", "stderr", "-c", "nginx.conf"]);
    let process = Process::start(&mut command, &dir.join("nginx.log"));
    eventually("nginx to listen", || TcpStream::connect(("127.0.0.1", tls)).ok());
    (process, ports)
}
